/** Puts the series of a table in order. A node returns an instant vector in no particular one. */

import type { Data, MatrixSeries, VectorSeries } from './api';
import { parseValue, sortedLabels } from './format';
import type { Order } from './url';

type Series = VectorSeries | MatrixSeries;

const SORTING = /^(sort|sort_desc|sort_by_label|sort_by_label_desc|topk|bottomk)\s*\($/;
const AGGREGATING = /^(sum|avg|min|max|count|count_values|group|stddev|stdvar|quantile)\s*\($/;
const STRINGS_AND_COMMENTS = /"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|`[^`]*`|#.*/g;
const LABEL_LISTS = /\{[^}]*\}|\b(?:by|without|on|ignoring)\s*\([^)]*\)/g;

/** Whether the expression sorts its result, and does not only sort an operand on the way. */
export function sortsItself(expr: string): boolean {
  const code = expr.toLowerCase().replace(STRINGS_AND_COMMENTS, ' ').replace(LABEL_LISTS, ' ');
  // One entry for each open parenthesis. The right side of `and` or `unless` only filters.
  const levels = [{ aggregates: false, filters: false }];
  for (const [token] of code.matchAll(/[\w:]+(?:\s*\()?|[(),]/g)) {
    const level = levels.at(-1);
    if (!level) return false;
    if (SORTING.test(token) && levels.every((it) => !it.aggregates && !it.filters)) return true;
    if (/^(and|unless)\b(?!:)/.test(token)) level.filters = true;
    if (/^(or\b(?!:)|,)/.test(token)) level.filters = false;
    if (token.endsWith('(')) levels.push({ aggregates: AGGREGATING.test(token), filters: false });
    if (token === ')') levels.pop();
  }
  return false;
}

/** The result in the chosen order. Without a choice it is by labels, unless the query sorts. */
export function ordered(data: Data, expr: string, order: Order): Data {
  if (data.resultType === 'matrix') return { ...data, result: sorted(data.result, order) };
  if (data.resultType !== 'vector' || (order === '' && sortsItself(expr))) return data;
  return { ...data, result: sorted(data.result, order) };
}

function sorted<T extends Series>(all: T[], order: Order): T[] {
  const sign = order.startsWith('-') ? -1 : 1;
  const rows = all.map((series) => ({
    series,
    labels: [series.metric['__name__'] ?? '', ...sortedLabels(series.metric).flat()].join('\0'),
    value: order.endsWith('value') ? lastValue(series) : 0,
  }));
  const labelSign = order === '-series' ? -1 : 1;
  rows.sort(
    (a, b) =>
      Number(Number.isNaN(a.value)) - Number(Number.isNaN(b.value)) ||
      sign * compare(a.value, b.value) ||
      labelSign * compare(a.labels, b.labels),
  );
  return rows.map((row) => row.series);
}

function compare<T>(a: T, b: T): number {
  return a < b ? -1 : Number(a > b);
}

/** A histogram sorts by its count. */
function lastValue(series: VectorSeries & MatrixSeries): number {
  const float = series.value ?? series.values?.at(-1);
  const histogram = series.histogram ?? series.histograms?.at(-1);
  return parseValue(float?.[1] ?? histogram?.[1].count ?? '');
}

/** A click on a heading sorts by its column, a second one reverses, and a third one resets. */
export function nextOrder(order: Order, column: 'series' | 'value'): Order {
  const cycle: Order[] = column === 'series' ? ['series', '-series', ''] : ['-value', 'value', ''];
  return cycle[(cycle.indexOf(order) + 1) % cycle.length] ?? '';
}
