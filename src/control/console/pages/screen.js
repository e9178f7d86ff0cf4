// The screen of a terminal: understands what programs send to an xterm, and keeps the result as rows of cells.
// <https://invisible-island.net/xterm/ctlseqs/ctlseqs.html>

const SCROLLBACK_MAX = 1000;
const PLAIN = '';
// Graphic characters that programs draw frames with.
const GRAPHICS = { j: '┘', k: '┐', l: '┌', m: '└', n: '┼', q: '─', t: '├', u: '┤', v: '┴', w: '┬', x: '│', a: '▒', '`': '◆', '~': '·' };

export class Screen {
  /** `answer` gets what the terminal has to reply to the program. */
  constructor(columns, rows, answer = () => {}) {
    Object.assign(this, { columns, rows, answer });
    this.scrollback = [];
    this.reset();
  }

  reset() {
    this.lines = Array.from({ length: this.rows }, () => []);
    this.row = 0;
    this.column = 0;
    this.style = { fg: undefined, bg: undefined, flags: '' };
    this.top = 0;
    this.bottom = this.rows - 1;
    this.wraps = true;
    this.showsCursor = true;
    this.applicationKeys = false;
    this.bracketedPaste = false;
    this.graphics = false;
    this.saved = undefined;
    this.main = undefined;
    this.pending = '';
  }

  resize(columns, rows) {
    const grow = (lines) => {
      while (lines.length > rows && lines.length > this.row + 1) lines.pop();
      while (lines.length > rows) {
        const gone = lines.shift();
        if (!this.main) this.keep(gone);
        this.row -= 1;
      }
      while (lines.length < rows) lines.push([]);
    };
    grow(this.lines);
    if (this.main) grow(this.main.lines);
    Object.assign(this, { columns, rows, top: 0, bottom: rows - 1 });
    this.row = Math.max(0, Math.min(this.row, rows - 1));
    this.column = Math.min(this.column, columns - 1);
  }

  keep(line) {
    this.scrollback.push(line);
    if (this.scrollback.length > SCROLLBACK_MAX) this.scrollback.shift();
  }

  write(text) {
    const all = this.pending + text;
    this.pending = '';
    for (let at = 0; at < all.length; ) {
      if (all[at] !== '\x1b') {
        const letter = String.fromCodePoint(all.codePointAt(at));
        this.put(letter);
        at += letter.length;
        continue;
      }
      const length = this.escape(all.slice(at, at + 4096));
      if (!length) {
        this.pending = all.slice(at, at + 4096);
        return;
      }
      at += length;
    }
  }

  /** Handles an escape sequence and returns its length. 0: it is not complete. */
  escape(text) {
    const control = /^\x1b\[([?>=!]?)([\d;:]*)([ -/]*)([@-~])/.exec(text);
    if (control) {
      this.control(control[1], control[2].split(/[;:]/).map(Number), control[4], control[2]);
      return control[0].length;
    }
    if (/^\x1b\[[?>=!]?[\d;:]*[ -/]*$/.test(text) || text === '\x1b') return 0;
    // A title, or another string that has no effect here.
    const string = /^\x1b[\]P_^X][^\x07\x1b]*(\x07|\x1b\\)/.exec(text);
    if (string) return string[0].length;
    if (/^\x1b[\]P_^X][^\x07\x1b]*\x1b?$/.test(text) && text.length < 4096) return 0;
    if (/^\x1b[()*+]/.test(text)) {
      if (text.length < 3) return 0;
      if (text[1] === '(') this.graphics = text[2] === '0';
      return 3;
    }
    const actions = {
      7: () => this.save(), 8: () => this.restore(), D: () => this.lineFeed(), M: () => this.reverseLineFeed(), c: () => this.reset(),
      E: () => ((this.column = 0), this.lineFeed()),
    };
    actions[text[1]]?.();
    return 2;
  }

  put(letter) {
    const code = letter.codePointAt(0);
    if (code < 32) {
      if (letter === '\n' || letter === '\v' || letter === '\f') this.lineFeed();
      else if (letter === '\r') this.column = 0;
      else if (letter === '\b') this.column = Math.max(0, Math.min(this.column, this.columns - 1) - 1);
      else if (letter === '\t') this.column = Math.min(this.columns - 1, (Math.floor(this.column / 8) + 1) * 8);
      else if (letter === '\x0e') this.graphics = true;
      else if (letter === '\x0f') this.graphics = false;
      return;
    }
    if (code === 127) return;
    if (this.column >= this.columns) {
      if (this.wraps) {
        this.column = 0;
        this.lineFeed();
      } else this.column = this.columns - 1;
    }
    const line = this.lines[this.row];
    while (line.length < this.column) line.push({ letter: ' ', style: PLAIN });
    line[this.column] = { letter: (this.graphics && GRAPHICS[letter]) || letter, style: this.styleName() };
    this.column += 1;
  }

  styleName() {
    const { fg, bg, flags } = this.style;
    return [fg !== undefined && `f${fg}`, bg !== undefined && `b${bg}`, ...flags].filter(Boolean).join(' ');
  }

  lineFeed() {
    if (this.row === this.bottom) this.scroll(1);
    else if (this.row < this.rows - 1) this.row += 1;
  }

  reverseLineFeed() {
    if (this.row === this.top) this.scroll(-1);
    else if (this.row > 0) this.row -= 1;
  }

  /** Moves the lines of the scroll region up, or down for negative numbers. */
  scroll(number, from = this.top) {
    for (let step = 0; step < Math.min(Math.abs(number), this.rows); step += 1) {
      if (number > 0) {
        const [gone] = this.lines.splice(from, 1);
        if (from === 0 && !this.main) this.keep(gone);
        this.lines.splice(this.bottom, 0, []);
      } else {
        this.lines.splice(this.bottom, 1);
        this.lines.splice(from, 0, []);
      }
    }
  }

  save() {
    this.saved = { row: this.row, column: this.column, style: { ...this.style } };
  }

  restore() {
    const { row = 0, column = 0, style } = this.saved ?? {};
    this.row = Math.min(row, this.rows - 1);
    this.column = column;
    if (style) this.style = { ...style };
  }

  control(prefix, numbers, letter, raw) {
    const count = Math.max(1, numbers[0] || 1);
    const line = this.lines[this.row];
    const blank = { letter: ' ', style: this.style.bg === undefined ? PLAIN : `b${this.style.bg}` };
    const move = (row, column) => {
      this.row = Math.max(0, Math.min(this.rows - 1, row));
      this.column = Math.max(0, Math.min(this.columns - 1, column));
    };
    const erase = (cells, from, to) => {
      while (cells.length < from) cells.push({ letter: ' ', style: PLAIN });
      for (let at = from; at < to; at += 1) cells[at] = blank;
    };
    if (prefix === '?') return letter === 'h' || letter === 'l' ? numbers.forEach((mode) => this.setMode(mode, letter === 'h')) : undefined;
    if (prefix) return letter === 'c' && prefix === '>' ? this.answer('\x1b[>0;0;0c') : undefined;
    switch (letter) {
      case 'A': return move(Math.max(this.row - count, this.row >= this.top ? this.top : 0), this.column);
      case 'B': case 'e': return move(Math.min(this.row + count, this.row <= this.bottom ? this.bottom : this.rows), this.column);
      case 'C': case 'a': return move(this.row, this.column + count);
      case 'D': return move(this.row, Math.min(this.column, this.columns - 1) - count);
      case 'E': return move(this.row + count, 0);
      case 'F': return move(this.row - count, 0);
      case 'G': case '`': return move(this.row, count - 1);
      case 'd': return move(count - 1, this.column);
      case 'H': case 'f': return move(count - 1, (numbers[1] || 1) - 1);
      case 'J':
        if (numbers[0] === 1) this.lines.slice(0, this.row).forEach((one) => erase(one, 0, this.columns));
        else this.lines.slice(numbers[0] ? 0 : this.row + 1).forEach((one) => erase(one, 0, this.columns));
        if (numbers[0] === 3) this.scrollback = [];
        if (numbers[0] < 2) this.control('', numbers, 'K', raw);
        return undefined;
      case 'K':
        return erase(line, numbers[0] ? 0 : this.column, numbers[0] === 1 ? this.column + 1 : this.columns);
      case 'X': return erase(line, this.column, Math.min(this.columns, this.column + count));
      case 'P': return void line.splice(this.column, count);
      case '@':
        erase(line, line.length, this.column);
        line.splice(this.column, 0, ...Array(Math.min(count, this.columns)).fill(blank));
        return void line.splice(this.columns);
      case 'L': return this.row >= this.top && this.row <= this.bottom ? this.scroll(-count, this.row) : undefined;
      case 'M': return this.row >= this.top && this.row <= this.bottom ? this.deleteLines(count) : undefined;
      case 'S': return this.scroll(count);
      case 'T': return this.scroll(-count);
      case 'r':
        this.top = Math.min(count - 1, this.rows - 1);
        this.bottom = Math.min((numbers[1] || this.rows) - 1, this.rows - 1);
        if (this.bottom <= this.top) [this.top, this.bottom] = [0, this.rows - 1];
        return move(0, 0);
      case 's': return this.save();
      case 'u': return this.restore();
      case 'm': return this.setStyle(numbers);
      case 'c': return this.answer('\x1b[?1;2c');
      case 'n': return numbers[0] === 6 ? this.answer(`\x1b[${this.row + 1};${Math.min(this.column, this.columns - 1) + 1}R`) : this.answer('\x1b[0n');
      default: return undefined;
    }
  }

  deleteLines(count) {
    for (let step = 0; step < Math.min(count, this.rows); step += 1) {
      this.lines.splice(this.row, 1);
      this.lines.splice(this.bottom, 0, []);
    }
  }

  setMode(mode, on) {
    if (mode === 1) this.applicationKeys = on;
    else if (mode === 7) this.wraps = on;
    else if (mode === 25) this.showsCursor = on;
    else if (mode === 2004) this.bracketedPaste = on;
    else if ([47, 1047, 1049].includes(mode)) {
      if (on && !this.main) {
        this.save();
        this.main = { lines: this.lines, saved: this.saved };
        this.lines = Array.from({ length: this.rows }, () => []);
      } else if (!on && this.main) {
        ({ lines: this.lines, saved: this.saved } = this.main);
        this.main = undefined;
        this.restore();
      }
    }
  }

  setStyle(numbers) {
    const { style } = this;
    const flag = (name, on) => (style.flags = style.flags.replace(name, '') + (on ? name : ''));
    for (let at = 0; at < numbers.length; at += 1) {
      const number = numbers[at];
      if (number === 0) Object.assign(style, { fg: undefined, bg: undefined, flags: '' });
      else if (number === 1) flag('B', true);
      else if (number === 4) flag('U', true);
      else if (number === 7) flag('R', true);
      else if (number === 22) flag('B', false);
      else if (number === 24) flag('U', false);
      else if (number === 27) flag('R', false);
      else if (number >= 30 && number <= 37) style.fg = number - 30;
      else if (number >= 40 && number <= 47) style.bg = number - 40;
      else if (number >= 90 && number <= 97) style.fg = number - 82;
      else if (number >= 100 && number <= 107) style.bg = number - 92;
      else if (number === 39) style.fg = undefined;
      else if (number === 49) style.bg = undefined;
      else if (number === 38 || number === 48) {
        // The 16 basic colours of the palette; others look like the nearest of them.
        const colour = numbers[at + 1] === 5 ? nearest(numbers[at + 2]) : nearestOf(numbers.slice(at + 2, at + 5));
        if (number === 38) style.fg = colour;
        else style.bg = colour;
        at += numbers[at + 1] === 5 ? 2 : 4;
      }
    }
  }
}

/** The basic colour nearest to one of the palette's 256. */
function nearest(index) {
  if (index < 16) return index;
  if (index >= 232) return index < 238 ? 0 : index < 244 ? 8 : index < 250 ? 7 : 15;
  const cube = index - 16;
  return nearestOf([Math.floor(cube / 36), Math.floor(cube / 6) % 6, cube % 6].map((part) => part * 51));
}

function nearestOf([red = 0, green = 0, blue = 0]) {
  const most = Math.max(red, green, blue);
  if (most < 50) return 0;
  const bit = (part) => (part > most * 0.6 ? 1 : 0);
  return bit(red) + 2 * bit(green) + 4 * bit(blue) + (most > 200 ? 8 : 0);
}
