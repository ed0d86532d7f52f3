/** What the blocks of each tenant take, and how that grows. */

import { ApiError, getJson } from '../api';
import { href } from './address';
import { DAY_MS, size } from './figures';
import { type Bytes, bytesPerDay } from './growth';
import { type Poll, usePoll } from './poll';

const REFRESH_MS = 300_000;

/** The node sends no more tenants at once. */
const PAGE_TENANTS = 200;
const PAGES_MAX = 100;

/** The days that a trend covers. */
export const TREND_DAYS = 14;

interface TenantBlocks {
  tenant: string;
  /** Excludes blocks that are marked for deletion, as `spans` does. */
  bytes: number;
  from_ms: number | null;
  spans: Bytes[];
}

interface Page {
  time_ms: number;
  source: string;
  totals: { to_ms: number | null };
  tenants_matched: number;
  tenants: TenantBlocks[];
}

/** The blocks of all tenants that have any. */
export interface Stored {
  source: string;
  /** Where trends end. The last hours are in no block yet, and must not look like a decline. */
  endMs: number;
  tenants: Map<string, TenantBlocks>;
}

async function load(tenant: string, signal: AbortSignal): Promise<Stored> {
  const params = { tenant, from_ms: Date.now() - (TREND_DAYS + 1) * DAY_MS, limit: PAGE_TENANTS };
  const tenants = new Map<string, TenantBlocks>();
  for (let offset = 0; offset < PAGES_MAX * PAGE_TENANTS; offset += PAGE_TENANTS) {
    const page = await getJson<Page>(href('api/v1/granary/blocks', { ...params, offset }), signal);
    for (const row of page.tenants) tenants.set(row.tenant, row);
    if (page.tenants_matched > PAGES_MAX * PAGE_TENANTS) break;
    if (offset + PAGE_TENANTS < page.tenants_matched) continue;
    const endMs = Math.min(page.time_ms, Math.max(page.totals.to_ms ?? 0, page.time_ms - DAY_MS));
    return { source: page.source, endMs, tenants };
  }
  throw new ApiError('page', 'there are too many tenants. Open one of them.');
}

/** Polls one tenant or, with an empty name, all. Has no data after a failure. */
export function useStored(tenant: string): Poll<Stored> {
  const poll = usePoll(tenant, REFRESH_MS, load);
  return poll.error || poll.busy ? { ...poll, data: undefined } : poll;
}

/** 0 for a tenant without blocks. */
export function bytesOf(stored: Stored | undefined, tenant: string): number {
  return stored?.tenants.get(tenant)?.bytes ?? 0;
}

/** A column for each day, and the average since the first of them that has a block. */
export function Trend({ stored, tenant }: { stored: Stored; tenant: string }) {
  const blocks = stored.tenants.get(tenant);
  if (!blocks?.bytes) return <span class="faint">no blocks</span>;
  const times = { from_ms: stored.endMs - TREND_DAYS * DAY_MS, to_ms: stored.endMs };
  const days = bytesPerDay(blocks.spans, times, TREND_DAYS);
  const peak = Math.max(1, ...days);
  const lifetime = { ...times, from_ms: Math.max(times.from_ms, blocks.from_ms ?? 0) };
  const [average = 0] = bytesPerDay(blocks.spans, lifetime, 1);
  const text = `Each of the last ${TREND_DAYS} days: ${days.map(size).join(', ')}`;
  return (
    <>
      {size(average)}
      <div class="trend" role="img" aria-label={text} title={text}>
        {days.map((bytes) => (
          <div style={{ height: `${(100 * bytes) / peak}%` }} />
        ))}
      </div>
    </>
  );
}
