/** The names of the tenants, for the fields that choose one. */

import { labelValues } from './api';

/** How long the list is cached. */
const FRESH_MS = 30_000;

let kept: { at: number; names: Promise<string[]> } | null = null;

/** The names of all tenants that the user may read. */
export function tenants(): Promise<string[]> {
  if (kept === null || performance.now() - kept.at >= FRESH_MS) {
    const names = labelValues('tenant_id', { tenant_label: 'true' }).then((found) => found.names);
    names.catch(() => (kept = null));
    kept = { at: performance.now(), names };
  }
  return kept.names;
}
