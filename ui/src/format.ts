/** Labels, numbers and positions in the form in which people read them. */

/** Labels of a series, as the API gives them. */
export type Labels = Record<string, string>;

/** A bucket of a native histogram: which bounds it includes, the bounds, and the count. */
export type Bucket = [number, string, string, string];

/** A place in an expression that a message speaks of; both count from 1. */
export interface Position {
  line: number;
  column: number;
}

/** The number in a sample; the API writes the infinities with a sign. */
export function parseValue(text: string): number {
  const value = Number(text);
  if (value) return value;
  if (text === '+Inf' || text === 'Inf') return Infinity;
  if (text === '-Inf') return -Infinity;
  return text.trim() === '' ? NaN : value;
}

/** A label's name as an expression needs it: quoted when it is not a plain word. */
export function labelName(name: string): string {
  return /^[a-zA-Z_][a-zA-Z0-9_]*$/.test(name) ? name : JSON.stringify(name);
}

/** A metric's name as an expression needs it: a quoted name must stand in braces. */
export function metricSelector(name: string): string {
  const isKeyword = /^(nan|inf|on|ignoring|group_left|group_right|bool|atan2)$/i.test(name);
  return /^[a-zA-Z_:][a-zA-Z0-9_:]*$/.test(name) && !isKeyword ? name : `{${JSON.stringify(name)}}`;
}

/** A label's name for the path of a URL, with Prometheus' escaping. */
export function labelInPath(name: string): string {
  if (labelName(name) === name && !name.startsWith('U__')) return name;
  const escape = (sign: string) => (sign === '_' ? '__' : `_${sign.codePointAt(0)?.toString(16)}_`);
  return `U__${name.replace(/[^a-zA-Z0-9]/gu, escape)}`;
}

/** Labels other than the metric's name, sorted by name. */
export function sortedLabels(labels: Labels): [string, string][] {
  return Object.entries(labels)
    .filter(([name]) => name !== '__name__')
    .sort(([a], [b]) => (a < b ? -1 : 1));
}

/** A series in the notation of expressions. */
export function seriesText(labels: Labels): string {
  const pairs = sortedLabels(labels).map(([k, v]) => `${labelName(k)}=${JSON.stringify(v)}`);
  const name = labels['__name__'] ?? '';
  return pairs.length === 0 && name !== '' ? name : `${name}{${pairs.join(', ')}}`;
}

const SCALES: [number, string][] = [
  [1e24, 'Y'],
  [1e21, 'Z'],
  [1e18, 'E'],
  [1e15, 'P'],
  [1e12, 'T'],
  [1e9, 'G'],
  [1e6, 'M'],
  [1e3, 'k'],
  [1e-3, ''],
  [1e-6, 'µ'],
  [1e-9, 'n'],
];

/** The numbers of an axis, with as many digits as it takes to tell their distances. */
export function axisLabels(values: number[]): string[] {
  const [first = 0, second = 0] = values;
  const largest = Math.max(...values.map(Math.abs));
  const needed = Math.ceil(Math.log10(largest / Math.abs(second - first))) + 2;
  return values.map((value) => compactNumber(value, needed > 5 ? Math.min(15, needed) : 5));
}

/** A number with at most so many digits, and a metric prefix. */
export function compactNumber(value: number, digits: number): string {
  const size = Math.abs(Number(value.toPrecision(digits)));
  if (size === 0 || !Number.isFinite(size)) return shortNumber(value);
  const [factor, prefix] = SCALES.find(([least]) => size >= least) ?? [0, ''];
  if (factor === 0 || size >= 1e27) return Number(value.toPrecision(digits)).toExponential();
  const scaled = prefix === '' ? value : value / factor;
  return `${Number(scaled.toPrecision(digits))}${prefix}`;
}

/** A number for a legend or tooltip: whole where it is, else six digits. */
export function shortNumber(value: number): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'NaN' : value > 0 ? '+Inf' : '-Inf';
  if (Number.isInteger(value) && Math.abs(value) < 1e15) return String(value);
  return String(Number(value.toPrecision(6)));
}

const READABLE = new Intl.NumberFormat('en', {
  maximumSignificantDigits: 6,
  maximumFractionDigits: 0,
  roundingPriority: 'morePrecision',
} as Intl.NumberFormatOptions);

/** A number with its thousands apart. Fractions are rounded to six digits in all. */
export function readableNumber(value: number): string {
  const size = Math.abs(value);
  return size >= 1e-5 && size < 1e18 ? READABLE.format(value) : shortNumber(value);
}

/** A bucket as an interval, such as `(0.5, 1]`. */
export function bucketText([rule, low, high]: Bucket, show = (bound: string) => bound): string {
  const [open, close] = [
    rule === 1 || rule === 3 ? '[' : '(',
    rule === 0 || rule === 3 ? ']' : ')',
  ];
  return `${open}${show(low)}, ${show(high)}${close}`;
}

/** Milliseconds that something took. */
export function loadTime(ms: number): string {
  if (ms < 10) return `${ms.toFixed(1)} ms`;
  return ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(2)} s`;
}

/** Where in the expression a message points: `1:7: parse error: ...` or `... (1:7)`. */
export function positionOf(message: string): Position | null {
  const match =
    /\((\d{1,6}):(\d{1,6})\)\s*$/.exec(message) ?? /(?:^|\s)(\d{1,6}):(\d{1,6}):\s/.exec(message);
  if (!match) return null;
  const position = { line: Number(match[1]), column: Number(match[2]) };
  return position.line > 0 && position.column > 0 ? position : null;
}

/** How far into the expression a position is; null if it is outside. */
export function offsetOf(expr: string, position: Position): number | null {
  const lines = expr.split('\n');
  const line = lines[position.line - 1];
  if (line === undefined || position.column > line.length + 1) return null;
  const before = lines.slice(0, position.line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  return before + position.column - 1;
}
