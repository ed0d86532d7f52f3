/**
 * Writes a result as CSV. A series is one cell in the notation of PromQL, so a spreadsheet takes no
 * label for a number, a date or a formula.
 */

import type { Data, Histogram, MatrixSeries } from './api';
import { bucketText, labelName, metricSelector, sortedLabels, type Labels } from './format';

/** A row for each series of an instant vector, and for each time of a range. */
export function toCsv(data: Data): string {
  const rows = data.resultType === 'matrix' ? byTime(data.result) : bySeries(data);
  // Without the byte order mark, Excel assumes a legacy encoding.
  return `\uFEFF${rows.map((row) => row.join(',')).join('\r\n')}\r\n`;
}

function bySeries(data: Exclude<Data, { resultType: 'matrix' }>): string[][] {
  const head = ['series', 'time', 'value'];
  if (data.resultType !== 'vector') {
    const [time, value] = data.result;
    const cell = data.resultType === 'string' ? text(JSON.stringify(value)) : number(value);
    return [head, [data.resultType, instant(time), cell]];
  }
  const rows = data.result.flatMap(({ metric, value, histogram }) => {
    const cells = cellsOf(metric, value ? [value] : [], histogram ? [histogram] : []);
    return [...cells].map(([name, time, cell]) => [text(name), instant(time), number(cell)]);
  });
  return [head, ...rows];
}

function byTime(all: MatrixSeries[]): string[][] {
  const columns = new Map<string, number>();
  const rows = new Map<number, string[]>();
  for (const { metric, values, histograms } of all) {
    for (const [name, time, value] of cellsOf(metric, values ?? [], histograms ?? [])) {
      const column = columns.get(name) ?? columns.size + 1;
      const row = rows.get(time) ?? [instant(time)];
      columns.set(name, column);
      rows.set(time, row);
      row[column] = number(value);
    }
  }
  const sorted = [...rows].sort(([a], [b]) => a - b).map(([, row]) => row);
  sorted.forEach((row) => (row.length = columns.size + 1));
  return [['time', ...[...columns.keys()].map(text)], ...sorted];
}

/** The name, time and value of each number. A histogram has a count, a sum, and its buckets. */
function* cellsOf(
  labels: Labels,
  values: [number, string][],
  histograms: [number, Histogram][],
): Generator<[string, number, string]> {
  const name = nameOf(labels);
  for (const [time, value] of values) yield [name, time, value];
  for (const [time, { count, sum, buckets }] of histograms) {
    yield [`${name} count`, time, count];
    yield [`${name} sum`, time, sum];
    for (const bucket of buckets ?? []) yield [`${name} ${bucketText(bucket)}`, time, bucket[3]];
  }
}

/** It always has braces, because a metric may be called `TRUE` or `MAR1`. */
function nameOf(labels: Labels): string {
  const name = labels['__name__'] ?? '';
  const pairs = sortedLabels(labels).map(([k, v]) => `${labelName(k)}=${JSON.stringify(v)}`);
  const isPlain = name === '' || metricSelector(name) === name;
  const inside = isPlain ? pairs : [JSON.stringify(name), ...pairs];
  return `${isPlain ? name : ''}{${inside.join(', ')}}`;
}

/** Some locales split at semicolons, even in quotes. None may be followed by a formula. */
function text(cell: string): string {
  return `"${cell.replace(/;(?=[\s"]*[=+\-@])/g, '\\x3b').replaceAll('"', '""')}"`;
}

/** A spreadsheet would take a signed word for a formula. */
function number(value: string): string {
  return value === '+Inf' ? 'Inf' : value === '-Inf' ? "'-Inf" : value;
}

function instant(seconds: number): string {
  return new Date(Math.round(seconds * 1000)).toISOString();
}
