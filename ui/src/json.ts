/** Parses the JSON of the API without building a million small arrays at once. */

import type { MatrixSeries } from './api';
import { parseValue } from './format';

const KEY = '"values":';

/** The `values` of each series, as they were in the response. */
const sources = new WeakMap<object, string>();

/**
 * Like `JSON.parse`, but the `values` of each series stay text, which is parsed again whenever
 * they are read. `eachPoint` reads that text without building arrays.
 */
export function parseJson(text: string): unknown {
  const lists: string[] = [];
  let outline = '';
  let at = 0;
  // No string can contain this, because its quotes would be escaped.
  for (let key = text.indexOf(`${KEY}[[`); key >= 0; key = text.indexOf(`${KEY}[[`, at)) {
    const [start, end] = [key + KEY.length, text.indexOf(']]', key) + 2];
    if (end < start) break;
    outline += `${text.slice(at, start)}${lists.length}`;
    lists.push(text.slice(start, end));
    at = end;
  }
  if (lists.length === 0) return JSON.parse(text);
  return JSON.parse(outline + text.slice(at), (_, value) => {
    const list = typeof value?.values === 'number' ? lists[value.values] : undefined;
    if (!list) return value;
    sources.set(value, list);
    return Object.defineProperty(value, 'values', { get: () => JSON.parse(list) });
  });
}

/** Calls `visit` with the time and the value of each float of a series. */
export function eachPoint(
  series: MatrixSeries,
  visit: (time: number, value: number) => void,
): void {
  const list = sources.get(series) ?? JSON.stringify(series.values ?? []);
  // Each point has the form [1700000000,"1.5"].
  for (let start = 2, end; (end = list.indexOf('"]', start)) >= 0; start = end + 4) {
    const comma = list.indexOf(',', start);
    visit(parseFloat(list.slice(start, comma)), parseValue(list.slice(comma + 2, end)));
  }
}
