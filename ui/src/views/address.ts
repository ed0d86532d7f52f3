/** The state of a view in its address, and links to other views. */

import { signal } from '@preact/signals';

/** Parameters of an address. Empty ones are left out. */
export type Params = Record<string, string | number>;

const search = signal(location.search);
addEventListener('popstate', () => (search.value = location.search));

/** A parameter of the present address, or an empty text. */
export function param(name: string): string {
  return new URLSearchParams(search.value).get(name) ?? '';
}

/** A relative address with parameters. */
export function href(path: string, params: Params): string {
  const pairs = Object.entries(params).filter(([, value]) => value !== '');
  const query = new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]));
  return pairs.length > 0 ? `${path}?${query}` : path;
}

/** Changes parameters, and goes to the first page unless they name one. */
export function change(params: Params, how: 'pushState' | 'replaceState' = 'pushState'): void {
  const present = Object.fromEntries(new URLSearchParams(location.search));
  history[how](null, '', href(location.pathname, { ...present, page: '', ...params }));
  search.value = location.search;
}

/** The page of a long list, from 1. */
export function pageNumber(): number {
  return /^[1-9]\d{0,5}$/.test(param('page')) ? Number(param('page')) : 1;
}

/** The graph page with an expression, for one tenant or, with an empty name, for all. */
export function graphHref(tenant: string, expr: string): string {
  return href('graph', { 'g0.expr': expr, 'g0.tenant': tenant });
}
