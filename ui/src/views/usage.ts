/** The answer of the route `usage`, and which tenants need attention. */

/** A tenant is near a limit from this share of it on. */
export const NEAR = 0.8;

/** A refusal that is older than this is over. */
const RECENT_MS = 300_000;

/** Refusals of one kind and reason. */
export interface Refusal {
  kind: string;
  reason: string;
  count: number;
  last_ms: number;
  message: string;
}

/** The names of the nodes that a tenant lives on. */
export interface Placement {
  owners: string[];
  spares: string[];
  moving: boolean;
}

/** What one node owns. */
export interface NodeLoad {
  name: string;
  hashring: string;
  zone: string;
  tenants: number;
  series: number;
}

/** What a tenant uses. */
export interface Usage {
  tenant: string;
  hashring: string;
  /** `null` if the tenant uses all nodes of its hashring; missing if the user may not see them. */
  placement?: Placement | null;
  series: number;
  samples_per_second: number;
  queries_per_second: number;
  queries_running: number;
  limits: Record<'head_series_limit' | 'ingestion_rate' | 'max_concurrent_queries', number | null>;
  refusals: Refusal[];
}

/** 3 while the sender loses samples, 2 for other recent refusals, 1 for past ones. */
export function severity(refusal: Refusal, nowMs: number): number {
  if (nowMs - refusal.last_ms > RECENT_MS) return 1;
  return refusal.kind === 'rejected' || refusal.kind === 'dropped' ? 3 : 2;
}

/** The greatest share that a tenant uses of a limit on writes. A full query slot is normal. */
export function fullness(usage: Usage): number {
  const { head_series_limit: series, ingestion_rate: rate } = usage.limits;
  return Math.max(series ? usage.series / series : 0, rate ? usage.samples_per_second / rate : 0);
}

/** The greater, the worse: recent refusals, near a limit, past refusals, and then by fullness. */
export function urgency(usage: Usage, nowMs: number): number {
  const share = Math.min(1, fullness(usage));
  const worst = Math.max(0, ...usage.refusals.map((refusal) => severity(refusal, nowMs)));
  return Math.max(worst, share >= NEAR ? 1.5 : 0) + share / 4;
}
