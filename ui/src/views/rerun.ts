/** Links a listed query to the query page. */

import { DEFAULTS, encodePanels } from '../url';

/** Times are in milliseconds. A top query has only a range, which then ends now. */
export interface ListedQuery {
  query: string;
  api: string;
  tenants: string[] | null;
  end?: number | null;
  step?: number | null;
}

/** Opens a range query as a graph of the same range, and any other as a table. */
export function rerunHref(listed: ListedQuery, rangeMs: number): string {
  const { query: expr, api, tenants, end = null, step } = listed;
  const panel = { ...DEFAULTS, expr, end, tenant: tenants?.length === 1 ? tenants.join() : '' };
  if (api === 'query_range' && rangeMs > 0) {
    panel.tab = 'graph';
    panel.range = rangeMs / 1000;
    panel.step = step ? step / 1000 : null;
  }
  return `graph${encodePanels([panel])}`;
}
