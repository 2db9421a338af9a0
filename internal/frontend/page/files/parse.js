// Sizes, durations and numbers as people type them. Sizes and durations follow the grammar of the command line.

const block = 4096;
export const mebibyte = 1 << 20;

export function refuse(message, hint) {
  throw Object.assign(new Error(message), { hint });
}

// parseSize reads a size such as 20G, 20GB or 1,5 GiB. Units are powers of 1024. A size with a unit is rounded up to a
// multiple of step. An empty text is 0.
export function parseSize(text, step = block) {
  if (text === '') return 0;
  const plain = text.replaceAll('\u00a0', ' ').trim().replace(/^(\d*),(\d{1,2}|\d{4,})( ?[a-z]+)$/i, '$1.$2$3');
  const [, whole = '', fraction = '', unit] = /^(\d{0,19})(\.\d{1,18})? ?(?:([kKmMgGtTpPeE])i?[bB]?|[bB])?$/.exec(plain) ?? [];
  const number = Number(whole + fraction);
  const size = unit ? Math.ceil(number * 1024 ** (1 + 'KMGTPE'.indexOf(unit.toUpperCase())) / step) * step : number;
  if (!size || (fraction && !unit) || !Number.isSafeInteger(size)) refuse(`"${text}" is not a valid size`, 'write a size such as 512M, 20G or 1.5T');
  return size;
}

const timeUnits = new Map(Object.entries({
  ms: 1, s: 1e3, sec: 1e3, second: 1e3, m: 6e4, min: 6e4, minute: 6e4, h: 36e5, hr: 36e5, hour: 36e5, d: 864e5, day: 864e5, w: 6048e5, week: 6048e5,
}));

// parseDuration reads a duration such as 90s, 1d12h or "2 weeks", in milliseconds. An empty text is 0.
export function parseDuration(text) {
  let sum = 0;
  const rest = text.replace(/(\d+(?:\.\d+)?)\s*([a-z]+)[\s,]*/gy, (_, number, unit) => {
    sum += number * (timeUnits.get(unit) ?? timeUnits.get(unit.replace(/s$/, '')));
    return '';
  });
  if (text !== '0' && (rest || !Number.isSafeInteger(Math.round(sum)))) refuse(`"${text}" is not a valid duration`, 'write a duration such as 90s, 12h or 7d');
  return Math.round(sum);
}

// parseCount reads a whole number. An empty text is 0.
export function parseCount(text, noun, least = 0) {
  if (text !== '' && (!/^\d{1,15}$/.test(text) || Number(text) < least)) refuse(`"${text}" is not a valid ${noun}`, `write a whole number, ${least} or more`);
  return Number(text);
}

export const parseList = (text) => text.split(',').map((item) => item.trim()).filter(Boolean);

function exactly(n, units) {
  const [size, unit] = units.find(([size]) => n % size === 0) ?? [];
  return n ? `${n / size}${unit}` : '';
}

// sizeText and durationText write a value without rounding, so that a field that nobody edits keeps its value.
export const sizeText = (n) => exactly(n, [[2 ** 40, 'T'], [2 ** 30, 'G'], [2 ** 20, 'M'], [2 ** 10, 'K'], [1, '']]);
export const durationText = (ms) => exactly(ms, [[864e5, 'd'], [36e5, 'h'], [6e4, 'm'], [1e3, 's'], [1, 'ms']]);
