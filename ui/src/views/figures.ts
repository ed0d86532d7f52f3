/** Counts, sizes and ages as the views write them. */

export const DAY_MS = 86_400_000;

const GROUPED = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });

/** A number with its thousands apart; small rates keep one decimal. */
export function count(value: number): string {
  if (value > 0 && value < 0.1) return '<0.1';
  return GROUPED.format(value < 100 ? value : Math.round(value));
}

/** A count and its noun: `1 node`, `2 nodes`. */
export function plural(value: number, noun: string): string {
  return `${count(value)} ${value === 1 ? noun : `${noun.replace(/y$/, 'ie')}s`}`;
}

/** Bytes in binary units. */
export function size(bytes: number): string {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${count(bytes / 1024 ** power)} ${power > 0 ? `${' KMGTP'[power]}i` : ''}B`;
}

/** The value of a flag in a larger unit, if it is a size that is hard to read. */
export function roundedSize(flag: string, value: string): string | null {
  const [, digits, prefix] = /^(\d{4,})(?:([KMG])iB)?$/.exec(value) ?? [];
  // A node writes a size without a unit if it is not a multiple of 1024.
  if (!digits || !(prefix || /bytes|memory/.test(flag))) return null;
  return size(Number(digits) * 1024 ** ' KMG'.indexOf(prefix ?? ' '));
}

/** A change with its sign. A bare 0 would read as a count. */
export function difference(value: number): string {
  return value === 0 ? 'no change' : `${value > 0 ? '+' : '−'}${count(Math.abs(value))}`;
}

/** A length of time, in one unit. */
export function span(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (ms >= 2 * DAY_MS) return `${count(Math.floor(ms / DAY_MS))} days`;
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min` : `${Math.floor(seconds / 3600)} h`;
}

/** How long ago something was. */
export function ago(ms: number): string {
  return `${span(ms)} ago`;
}

/** The sum of one figure of each item. */
export function sum<T>(items: T[], figure: (item: T) => number): number {
  return items.reduce((total, item) => total + figure(item), 0);
}
