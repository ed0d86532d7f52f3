// Answers of a large cluster in trouble, for the mock: 2,000 tenants and 100,000 blocks.
import { MARKUP } from './views.mjs';

const HOUR_MS = 3_600_000;
const GIB = 2 ** 30;
const NAMES = Array.from({ length: 2000 }, (_, index) => `team-${String(index).padStart(4, '0')}`);

function node(name, more = {}) {
  const address = `${name}.granary:10901`;
  const files = { users: '5d1f90', limits: name === 'granary-2' ? '77aa01' : 'c0ffee' };
  return { id: `id-${name}`, name, address, state: 'active', live: true, files, ...more };
}

function ring(name, nodes, more = {}) {
  const owners = nodes.filter(({ state }) => state === 'active').map(({ id }) => id);
  return {
    name,
    replication_factor: 2,
    ack_copies: 2,
    read_copies: 2,
    takes_writes: true,
    disks_spare: 1,
    problems: [],
    loss: null,
    tenants: [],
    shards: Array.from({ length: 64 }, (_, at) =>
      [at, at + 1].map((n) => owners[n % owners.length]),
    ),
    nodes: nodes.map((one, index) => ({ zone: `zone-${index % 3}`, votes: index < 3, ...one })),
    ...more,
  };
}

function hashrings(now) {
  const soft = [0, 1, 2].map((index) => node(`granary-${index}`));
  const hard = [node('hard-0'), node('hard-1', { live: false }), node(MARKUP, { live: false })];
  return [
    ring('default', [...soft, node('granary-3', { state: 'leaving', uploads: true })]),
    ring('hashring-0', hard, {
      takes_writes: false,
      disks_spare: 0,
      problems: ['it takes no writes: an ack needs 2 nodes, and 1 of 3 can write'],
      loss: { times: { from_ms: now - 5 * HOUR_MS, to_ms: now }, nodes: ['hard-1', MARKUP] },
      tenants: NAMES.slice(0, 500),
    }),
  ];
}

function resources({ name, live }) {
  if (!live || name === 'granary-3') return null;
  const isBounded = name !== 'query-0';
  return {
    memory_bytes: (name === 'granary-1' ? 7 : 2) * GIB,
    memory_limit_bytes: isBounded ? 8 * GIB : null,
    disk_bytes: 30 * GIB,
    disk_free_bytes: isBounded ? (name === 'granary-2' ? 0 : 90) * GIB : null,
  };
}

function status(rings, params) {
  const members = [...rings.flatMap(({ nodes }) => nodes), node('query-0')].map((member) =>
    params.get('resources') === 'true' ? { ...member, resources: resources(member) } : member,
  );
  return {
    node: { id: 'id-granary-0', name: 'granary-0', version: '0.0.0', ready: true, phase: 'ready' },
    cluster: { leader: 'id-granary-1', lease_valid: true, members },
    hashrings: Object.fromEntries(rings.map(({ name }) => [name, {}])),
    bucket: { blocks: 100_000, damaged: [], error: null },
    warnings: ['granary-2 cannot reach granary-1', `the clock of ${MARKUP} is 40s behind`],
    routes: { waits: `granary-2 has another file ${MARKUP}` },
  };
}

function usage(now) {
  const tenants = NAMES.map((tenant, index) => ({
    tenant,
    hashring: index < 500 ? 'hashring-0' : 'default',
    series: 1000 + index * 37,
    samples_per_second: index * 1.3,
    queries_per_second: (index % 7) / 4,
    queries_running: index % 3,
    limits: { head_series_limit: 200_000, ingestion_rate: 10_000, max_concurrent_queries: null },
    refusals: [],
  }));
  const refusal = (kind, reason, agoMs, message) => {
    return { kind, reason, count: 1200, last_ms: now - agoMs, message };
  };
  tenants[1500].series = 200_000;
  tenants[1500].refusals = [
    refusal('query', 'timeout', 1000, 'the query ran for more than 2m'),
    refusal('rejected', 'too_old', 3_000_000, 'the sample is older than 12h'),
    refusal('rejected', 'head_series_limit', 9000, `no room for up{job="${MARKUP}"}`),
  ];
  tenants[700].refusals = [refusal('retried', 'ingestion_rate', 5000, 'too fast: send it again')];
  tenants[900].series = 185_000;
  tenants[3].refusals = [refusal('dropped', 'too_large', 1_800_000, 'the request is too large')];
  return tenants;
}

function cardinality(limit) {
  const top = (name) =>
    Array.from({ length: limit }, (_, at) => ({
      name: name(at),
      value: Math.ceil(9e5 / (at + 1)),
    }));
  return {
    headStats: { numSeries: 4e6, numLabelPairs: 81_234, chunkCount: 9e6, minTime: Date.now() },
    seriesCountByMetricName: top((at) => (at ? `http_request_${at}_seconds_bucket` : 'my.metric')),
    labelValueCountByLabelName: top((at) => `label_${at}`),
    memoryInBytesByLabelName: top((at) => `label_${at}`),
    seriesCountByLabelValuePair: top((at) => (at ? `pod=web-${at}` : `path=a="b"${MARKUP}`)),
    seriesCountByTenant: top((at) => NAMES[at]),
  };
}

/** Has the keys of both an active and a top query. */
function query(at, now) {
  const seconds = 40 / (at + 1);
  return {
    id: String(at),
    query: `sum by (pod) (\n  rate(http_requests_total{path="${MARKUP}"}[5m])\n)`,
    api: at === 1 ? 'rule' : 'query_range',
    tenants: at === 2 ? null : [NAMES[at]],
    user: 'grafana',
    dashboard: at % 2 ? '' : 'k8s-pods',
    panel: String(at),
    node: 'granary-0',
    remote_addr: '10.0.0.7:41234',
    state: at < 18 ? 'running' : 'queued',
    start: now - 24 * HOUR_MS,
    end: now,
    step: 60_000,
    timeRangeSeconds: 86_400,
    count: 10,
    failures: at % 3,
    durationSeconds: seconds,
    avgDurationSeconds: seconds,
    sumDurationSeconds: 10 * seconds,
    cpuSeconds: seconds,
    sumCpuSeconds: 10 * seconds,
    memoryBytes: 3e8,
    avgMemoryBytes: 3e8,
  };
}

/** As many spans as a node sends at most: 64 in each resolution. */
function spans(now) {
  return [0, 300_000, HOUR_MS].flatMap((resolution_ms) =>
    Array.from({ length: 64 }, (_, at) => ({
      resolution_ms,
      from_ms: now - (64 - at) * 48 * HOUR_MS,
      to_ms: now - ((63 - at) * 48 + 8) * HOUR_MS,
      blocks: 3,
      bytes: 3e8,
      level: Math.min(4, 1 + Math.floor((63 - at) / 6)),
    })),
  );
}

function blocks(params, now) {
  const only = params.get('tenant');
  const names = only ? [only] : NAMES.filter((name) => name.includes(params.get('search') ?? ''));
  const first = Number(params.get('offset'));
  const times = { from_ms: now - 64 * 48 * HOUR_MS, to_ms: now };
  const single = (_, at) => ({
    id: `01JFZ3X8Q0M4T7V2B9N6C5${String(at).padStart(4, '0')}`,
    from_ms: now - (at + 1) * 2 * HOUR_MS,
    to_ms: now - at * 2 * HOUR_MS,
    resolution_ms: 0,
    level: 1,
    bytes: 1e8,
    state: ['ok', 'damaged', 'marked'][at] ?? 'ok',
    node: null,
  });
  return {
    list: { age_seconds: 900, stale: true, error: `the bucket answered ${MARKUP}` },
    totals: { blocks: 100_000, bytes: 1e13, marked: 12, damaged: 1, ...times },
    backlog: { uploads: 17, jobs: 240, idle: null },
    tenants_matched: names.length,
    tenants: names.slice(first, first + Number(params.get('limit'))).map((tenant, at) => ({
      tenant,
      blocks: only ? 100_000 : 50,
      bytes: 5e9,
      marked: 0,
      damaged: Number(at === 0),
      uploads: at < 2 ? 4 : 0,
      jobs: at < 3 ? 2 : 0,
      spans: spans(now),
    })),
    blocks_matched: only && 100_000,
    blocks: only && Array.from({ length: 1000 }, single),
  };
}

/** The routes of the views, for `routes` of the mock. */
export function viewRoutes() {
  const now = Date.now();
  const rings = hashrings(now);
  const tenants = usage(now);
  const queries = Array.from({ length: 20 }, (_, at) => query(at, now));
  const coverage = { time_ms: now, nodes_missing: 2, nodes_missing_names: ['hard-1', MARKUP] };
  return {
    '/api/v1/granary/status': (params) => [200, status(rings, params)],
    '/api/v1/granary/ring': () => [200, { lease_valid: true, has_left: false, hashrings: rings }],
    '/api/v1/granary/usage': (params) => {
      const only = params.get('tenant');
      return [200, { ...coverage, tenants: tenants.filter((row) => !only || row.tenant === only) }];
    },
    '/api/v1/granary/blocks': (params) => [200, { ...coverage, ...blocks(params, now) }],
    '/api/v1/status/active_queries': () => [200, { ...coverage, total: 300, data: queries }],
    '/api/v1/status/top_queries': () => [200, { ...coverage, topBySumDuration: queries }],
    '/api/v1/granary/queries/0/cancel': () => [404, { error: `no such query ${MARKUP}` }],
    '/api/v1/status/metric_names_stats': () => {
      const read = Math.floor(now / 1000) - 600;
      const records = [
        { metricName: 'my.metric', lastRequestTimestamp: read, lastRuleTimestamp: read },
        { metricName: 'http_request_1_seconds_bucket', lastRequestTimestamp: 0 },
      ];
      return [200, { statsCollectedSince: read - 86_400, warnings: [], records }];
    },
    '/api/v1/query': (params) => {
      const hours = Math.round((now / 1000 - params.get('time')) / 3600);
      // The second metric is steady, the third one churns, and the fourth one had a short burst.
      const result = Object.entries({
        'my.metric': 9e5 - 1000 * hours,
        http_request_1_seconds_bucket: 450_000,
        http_request_2_seconds_bucket: hours === 0 ? 184 : 200,
      }).map(([__name__, active]) => ({ metric: { __name__ }, value: [0, `${active}`] }));
      return [200, { status: 'success', data: { resultType: 'vector', result } }];
    },
    '/api/v1/status/flags': () => [200, { data: { 'memory.limit': '24681188KiB' } }],
    '/api/v1/status/tsdb': (params) => {
      const data = cardinality(Number(params.get('limit')));
      return [200, { status: 'success', data, warnings: [`${MARKUP} did not answer`] }];
    },
  };
}
