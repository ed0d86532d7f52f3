/** Parses the JSON of the API without building a million small arrays at once. */

const KEY = '"values":';

/**
 * Like `JSON.parse`, but the `values` of each series are parsed again whenever they are read. Their
 * points then die young, which halves the time to draw a large graph.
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
    return list ? Object.defineProperty(value, 'values', { get: () => JSON.parse(list) }) : value;
  });
}
