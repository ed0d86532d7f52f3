/** The view of queries: those that run now, and the most expensive recent ones. */

import { useState } from 'preact/hooks';
import { getJson } from '../api';
import { Notice } from '../notices';
import { asApiError } from '../panels';
import { change, href, param } from './address';
import { count, size, span } from './figures';
import { Choice, chosen, Frame, Grid, Missing, TenantField, Tile, type Coverage } from './parts';
import { usePoll } from './poll';
import { rerunHref } from './rerun';

const REFRESH_MS = 5_000;
const CANCEL_TIMEOUT_MS = 10_000;

const ORDERS = {
  topBySumDuration: 'total time',
  topBySumCpu: 'total CPU',
  topByAvgDuration: 'average time',
  topByAvgMemoryUsage: 'memory',
  topByCount: 'count',
};
const AGES = { '10m': '10 minutes', '1m': 'minute', '1h': 'hour' };

interface Description {
  query: string;
  api: string;
  /** `null` for all. */
  tenants: string[] | null;
  user: string;
  dashboard: string;
  panel: string;
}

interface Active extends Description {
  id: string;
  node: string;
  remote_addr: string;
  state: string;
  start: number | null;
  end: number | null;
  step: number | null;
  durationSeconds: number;
  cpuSeconds: number;
  memoryBytes: number;
}

interface Top extends Description {
  timeRangeSeconds: number;
  count: number;
  failures: number;
  sumDurationSeconds: number;
  avgDurationSeconds: number;
  sumCpuSeconds: number;
  avgMemoryBytes: number;
}

interface Answer {
  active: Coverage & { data: Active[]; total: number };
  top: Coverage & Record<keyof typeof ORDERS, Top[]>;
}

async function load(params: string, signal: AbortSignal): Promise<Answer> {
  const [active, top] = await Promise.all([
    getJson<Answer['active']>(`api/v1/status/active_queries${params}`, signal),
    getJson<Answer['top']>(`api/v1/status/top_queries${params}`, signal),
  ]);
  return { active, top };
}

/** The queries of all tenants that the user may see, or of the one in the address. */
export function Queries() {
  const tenant = param('tenant');
  const dashboard = param('dashboard');
  const panel = param('panel');
  const maxLifetime = chosen('last', AGES);
  const poll = usePoll(href('', { tenant, dashboard, panel, maxLifetime }), REFRESH_MS, load);
  return (
    <Frame
      title="Queries"
      tenant={tenant}
      poll={poll}
      controls={
        <>
          <TenantField key={tenant} tenant={tenant} />
          <Choice label="Top by" name="sort" options={ORDERS} />
          <Choice label="In the last" name="last" options={AGES} />
          {(dashboard || panel) && (
            <button type="button" class="pill" onClick={() => change({ dashboard: '', panel: '' })}>
              dashboard {dashboard || 'any'}, panel {panel || 'any'} ×
            </button>
          )}
        </>
      }
      body={(answer) => <Lists answer={answer} refresh={poll.refresh} />}
    />
  );
}

function seconds(value: number): string {
  return value < 1 ? `${count(value * 1000)} ms` : `${count(value)} s`;
}

function Lists(props: { answer: Answer; refresh(): void }) {
  const { active, top } = props.answer;
  const [failure, setFailure] = useState('');
  const rows = top[chosen('sort', ORDERS)];
  const queued = active.data.filter((query) => query.state === 'queued').length;
  const longest = active.data[0];

  function cancel(id: string): void {
    const path = `api/v1/granary/queries/${encodeURIComponent(id)}/cancel`;
    setFailure('');
    void getJson(path, AbortSignal.timeout(CANCEL_TIMEOUT_MS), 'POST')
      .catch((error: unknown) => setFailure(asApiError(error).message))
      .then(props.refresh);
  }

  return (
    <>
      <Missing of={active.nodes_missing > 0 ? active : top} figures="all figures" />
      {failure && (
        <Notice kind="error" title="The query was not canceled">
          <p>{failure}</p>
        </Notice>
      )}
      <dl class="tiles">
        <Tile name="Active queries" value={count(active.total)} />
        <Tile name="Waiting for a slot" value={count(queued)} tone={queued > 0 ? 'warn' : ''} />
        <Tile name="Longest" value={longest ? seconds(longest.durationSeconds) : 'none'} />
      </dl>
      <section class="panel queries">
        <h2>Active</h2>
        <Grid headings={['Query', '#Time', '#CPU', '#Memory', '']}>
          <tbody>
            {active.data.map((query) => (
              <tr key={query.id}>
                <Text of={query} rangeMs={(query.end ?? 0) - (query.start ?? 0)}>
                  {[query.remote_addr, query.node, query.state]}
                </Text>
                <td class="value">{seconds(query.durationSeconds)}</td>
                <td class="value">{seconds(query.cpuSeconds)}</td>
                <td class="value">{size(query.memoryBytes)}</td>
                <td class="value">
                  {query.api !== 'rule' && (
                    <button type="button" class="link" onClick={() => cancel(query.id)}>
                      Cancel
                    </button>
                  )}
                </td>
              </tr>
            ))}
          </tbody>
        </Grid>
        {!longest && <p class="nothing">No query is running.</p>}
      </section>
      <section class="panel queries">
        <h2>Top</h2>
        <Grid headings={['Query', '#Count', '#Failed', '#Time', '#Average', '#CPU', '#Memory']}>
          <tbody>
            {rows.map((query) => (
              <tr>
                <Text of={query} rangeMs={query.timeRangeSeconds * 1000} />
                <td class="value">{count(query.count)}</td>
                <td class={query.failures > 0 ? 'value bad' : 'value'}>{count(query.failures)}</td>
                <td class="value">{seconds(query.sumDurationSeconds)}</td>
                <td class="value">{seconds(query.avgDurationSeconds)}</td>
                <td class="value">{seconds(query.sumCpuSeconds)}</td>
                <td class="value">{size(query.avgMemoryBytes)}</td>
              </tr>
            ))}
          </tbody>
        </Grid>
        {rows.length === 0 && <p class="nothing">No query has ended in that time.</p>}
      </section>
    </>
  );
}

/** The text is no link, because a click to copy it would run the expensive query again. */
function Text(props: { of: Description; rangeMs: number; children?: string[] }) {
  const { query, api, tenants, user, dashboard, panel } = props.of;
  const isPromql = ['query', 'query_range', 'rule'].includes(api);
  const facts = [
    api,
    props.rangeMs > 0 && `over ${span(props.rangeMs)}`,
    tenants?.join(', ') ?? 'all tenants',
    user && `${api === 'rule' ? 'group' : 'user'} ${user}`,
    ...(props.children ?? []),
  ];
  return (
    <td>
      <code>{query}</code>
      <div class="faint">
        {facts.filter(Boolean).join(' · ')}
        {dashboard && ' · '}
        {dashboard && (
          <a href={href('queries', { tenant: param('tenant'), dashboard, panel })}>
            dashboard {dashboard}
            {panel && `, panel ${panel}`}
          </a>
        )}
        {isPromql && ' · '}
        {isPromql && <a href={rerunHref(props.of, props.rangeMs)}>Run again</a>}
      </div>
    </td>
  );
}
