// A terminal for serial consoles: 80 by 24 characters with earlier lines, without colours. It knows the sequences of
// ECMA-48 that move the cursor and erase, and leaves out all others.

const columns = 80;
const rows = 24;
const maxLines = 2000;
const maxSequence = 256;

const sequence = /^\x1b(?:\[([0-?]*)[ -/]*([@-~])|[\]P][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]+[0-~]|[0-OQ-Z\\^-~])$/;

export class Terminal {
  lines = Array.from({ length: rows }, () => []); // the last ones are the screen
  x = 0;
  y = 0;
  pending = ''; // an unfinished sequence

  get line() { return this.lines[this.lines.length - rows + this.y]; }

  write(text) {
    for (const c of text) {
      if (this.pending || c === '\x1b') this.escape(c);
      else if (c === '\n') this.feed();
      else if (c === '\r') this.x = 0;
      else if (c === '\b') this.move(this.x - 1, this.y);
      else if (c === '\t') this.move((this.x | 7) + 1, this.y);
      else if (c >= ' ' && c !== '\x7f') this.put(c);
    }
  }

  // text returns what is before the cursor, under it, and after it.
  text() {
    const join = (cells) => Array.from(cells, (c) => c ?? ' ').join('');
    const at = this.lines.length - rows + this.y;
    return [
      [...this.lines.slice(0, at).map(join), join(this.line.slice(0, this.x)) + ' '.repeat(Math.max(0, this.x - this.line.length))].join('\n'),
      this.line[this.x] ?? ' ',
      [join(this.line.slice(this.x + 1)), ...this.lines.slice(at + 1).map(join)].join('\n'),
    ];
  }

  put(c) {
    if (this.x >= columns) {
      this.x = 0;
      this.feed();
    }
    this.line[this.x++] = c;
  }

  feed() {
    if (this.y < rows - 1) this.y++;
    else if (this.lines.push([]) > maxLines) this.lines.shift();
  }

  move(x, y) {
    this.x = Math.max(0, Math.min(columns - 1, x));
    this.y = Math.max(0, Math.min(rows - 1, y));
  }

  escape(c) {
    const found = sequence.exec(this.pending += c);
    if (found || c === '\n' || this.pending.length > maxSequence) this.pending = '';
    if (!found?.[2]) return;
    const [a, b] = found[1].split(';').map((n) => Number(n) || 0);
    const [n, { x, y }] = [a || 1, this];
    const to = { A: [x, y - n], B: [x, y + n], C: [x + n, y], D: [x - n, y], G: [n - 1, y], d: [x, n - 1], H: [(b || 1) - 1, n - 1], f: [(b || 1) - 1, n - 1] }[found[2]];
    if (to) this.move(...to);
    else if (found[2] === 'P') this.line.splice(x, n);
    else if (found[2] === '@') this.line.splice(x, Infinity, ...[...' '.repeat(Math.min(n, columns)), ...this.line.slice(x)].slice(0, columns - x));
    else if (found[2] === 'K' || found[2] === 'J') this.erase(a, found[2] === 'J');
  }

  // erase erases after the cursor (0), before it (1) or both, in its line or on the whole screen.
  erase(where, screen) {
    if (where !== 1) this.line.splice(this.x);
    if (where !== 0) this.line.fill(' ', 0, this.x + 1);
    for (let y = 0; screen && y < rows; y++) {
      if ((y > this.y && where !== 1) || (y < this.y && where !== 0)) this.lines[this.lines.length - rows + y] = [];
    }
  }
}

const keys = {
  Enter: '\r', Backspace: '\x7f', Tab: '\t', Escape: '\x1b', Delete: '\x1b[3~', Home: '\x1b[H', End: '\x1b[F',
  ArrowUp: '\x1b[A', ArrowDown: '\x1b[B', ArrowRight: '\x1b[C', ArrowLeft: '\x1b[D', PageUp: '\x1b[5~', PageDown: '\x1b[6~',
};

// keyText returns what a key sends that types no character. Shift-Tab leaves the console, and Ctrl-V pastes.
export function keyText({ key, ctrlKey, shiftKey, altKey }) {
  if (shiftKey) return undefined;
  if (ctrlKey && !altKey && /^[a-uw-z[\]\\]$/.test(key)) return String.fromCharCode(key.charCodeAt(0) & 31);
  return Object.hasOwn(keys, key) ? keys[key] : undefined;
}
