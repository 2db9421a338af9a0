// Returns what is wrong with the page as it is shown now, by some rules of WCAG 2 at level AA.
(() => {
  const root = document.querySelector('dialog[open]') ?? document.body;
  const shown = (selector) => [...root.querySelectorAll(selector)].filter((e) => e.checkVisibility());
  const faults = [];
  const fault = (e, what) => faults.push(`${what}: ${e.outerHTML.slice(0, 120)}`);

  const numbers = (colour) => colour.match(/[\d.]+/g).map(Number);
  const light = (colour) => {
    const [r, g, b] = numbers(colour).map((v) => (v / 255 <= 0.04045 ? v / 255 / 12.92 : ((v / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  const ground = (e) => (numbers(getComputedStyle(e).backgroundColor)[3] === 0 ? ground(e.parentElement) : getComputedStyle(e).backgroundColor);
  for (const e of shown('*').filter((e) => [...e.childNodes].some((n) => n.data?.trim()))) {
    const style = getComputedStyle(e);
    const [a, b] = [light(e instanceof SVGElement ? style.fill : style.color), light(ground(e))];
    const contrast = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
    if (contrast < 4.5) fault(e, `a contrast of ${contrast.toFixed(1)}`);
  }
  for (const e of shown('a, button, input, select, textarea, meter, progress, svg, table')) {
    if (!(e.ariaLabel || e.labels?.[0]?.innerText.trim() || (e.matches('a, button') && e.innerText.trim()))) fault(e, 'no label');
  }
  for (const e of shown('img:not([alt])')) fault(e, 'no alternative text');
  for (const e of shown('*').filter((e) => e.onclick && e.tabIndex < 0)) fault(e, 'not for a keyboard');
  if (root === document.body && shown('h1').length !== 1) faults.push('not one main heading');
  if (document.documentElement.scrollWidth > innerWidth) faults.push('wider than the window');
  if (document.scripts.length !== 1 || shown('img').some((e) => !e.src.endsWith('/icon.svg'))) faults.push('text has become markup');
  if (/[\u202a-\u202e\u2066-\u2069\u200e\u200f]/.test(root.innerText)) faults.push('a mark turns the text');
  if (/undefined|NaN|\[object|\bnull\b/.test(root.innerText)) faults.push('a missing value is shown: ' + root.innerText.match(/.*(undefined|NaN|\[object|\bnull\b).*/)[0]);
  return faults;
})();
