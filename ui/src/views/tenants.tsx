/** The view of tenants: use against limits, stored bytes and refusals. */

import { getJson } from '../api';
import { change, href, param } from './address';
import { ago, count, plural, size, sum } from './figures';
import { Choice, chosen, firstRow, Frame, Grid, Meter, Missing } from './parts';
import { Onward, Pager, Search, Tile, toneOf, type Coverage } from './parts';
import { type Poll, usePoll } from './poll';
import { bytesOf, type Stored, Trend, TREND_DAYS, useStored } from './stored';
import { fullness, NEAR, severity, urgency, type Refusal, type Usage } from './usage';
import type { NodeLoad, Placement } from './usage';

const REFRESH_MS = 10_000;
const ROWS = 50;

/** Refusals of a tenant in a list of several; its own page has all. */
const REFUSALS_SHOWN = 2;

/** The same for the names of its nodes. */
const NODES_NAMED = 3;

const SORTS = {
  worst: 'worst first',
  name: 'name',
  series: 'series',
  samples_per_second: 'samples/s',
  queries_per_second: 'queries/s',
  bytes: 'stored bytes',
};

const HEADINGS = [
  'Tenant',
  'Series, with copies',
  'Samples/s',
  'Running queries',
  'Stored',
  `Per day, last ${TREND_DAYS} days`,
  '',
];

/** For each kind of refusal: what it counts, and what became of it. */
const KINDS: Record<string, [string, string]> = {
  rejected: ['sample', 'rejected'],
  dropped: ['write', 'dropped'],
  retried: ['write', 'to be retried'],
  query: ['query', 'refused'],
};

interface Answer extends Coverage {
  time_ms: number;
  tenants: Usage[];
  node_loads?: NodeLoad[];
}

/** All tenants that the user may see, or the one in the address. */
export function Tenants() {
  const tenant = param('tenant');
  const hashring = param('hashring');
  const poll = usePoll(href('api/v1/granary/usage', { tenant }), REFRESH_MS, getJson<Answer>);
  const stored = useStored(tenant);
  function refresh(): void {
    poll.refresh();
    stored.refresh();
  }
  return (
    <Frame
      title="Tenants"
      tenant={tenant}
      poll={{ ...poll, refresh }}
      controls={
        !tenant && (
          <>
            <Search label="Find tenants" />
            <Choice label="Sort" name="sort" options={SORTS} />
            {hashring && (
              <button type="button" class="pill" onClick={() => change({ hashring: '' })}>
                hashring {hashring} ×
              </button>
            )}
          </>
        )
      }
      body={(answer) => <List answer={answer} stored={stored} />}
    />
  );
}

function matching(answer: Answer, stored?: Stored): Usage[] {
  const search = param('search');
  const hashring = param('hashring');
  const sort = chosen('sort', SORTS);
  const found = answer.tenants.filter(
    (usage) => usage.tenant.includes(search) && (!hashring || usage.hashring === hashring),
  );
  // The node sorts by name.
  if (sort === 'name') return found;
  return found
    .map((usage) => {
      if (sort === 'bytes') return { usage, key: bytesOf(stored, usage.tenant) };
      return { usage, key: sort === 'worst' ? urgency(usage, answer.time_ms) : usage[sort] };
    })
    .sort((a, b) => b.key - a.key || b.usage.series - a.usage.series)
    .map(({ usage }) => usage);
}

function List(props: { answer: Answer; stored: Poll<Stored> }) {
  const { answer } = props;
  const { data: stored, error, busy } = props.stored;
  const nowMs = answer.time_ms;
  const found = matching(answer, stored);
  const first = firstRow(found.length, ROWS);
  const refused = found.filter((usage) => urgency(usage, nowMs) >= 2).length;
  const near = found.filter((usage) => fullness(usage) >= NEAR).length;
  const total = (key: 'series' | 'samples_per_second') => count(sum(found, (usage) => usage[key]));
  return (
    <>
      <Missing of={answer} figures="all figures" />
      <dl class="tiles">
        <Tile
          name="Tenants with refusals"
          value={`${count(refused)} of ${count(found.length)}`}
          tone={refused > 0 ? 'bad' : ''}
          note="in the last 5 minutes"
        />
        <Tile
          name="Near a limit"
          value={count(near)}
          tone={near > 0 ? 'warn' : ''}
          note={`at ${NEAR * 100}% or more`}
        />
        <Tile name="Series in memory" value={total('series')} note="including copies" />
        <Tile name="Samples/s" value={total('samples_per_second')} />
        <Tile
          name="Stored"
          value={stored ? size(sum(found, (usage) => bytesOf(stored, usage.tenant))) : '?'}
          note={stored?.source === 'local' ? 'by these tenants, with copies' : 'by these tenants'}
        />
      </dl>
      <section class="panel usage tenants" aria-busy={busy}>
        {error && <p class="problem warn">The stored bytes are unknown: {error.message}</p>}
        <Grid headings={HEADINGS}>
          {found.slice(first, first + ROWS).map((usage) => (
            <Row key={usage.tenant} {...{ usage, stored, nowMs }} isAlone={found.length === 1} />
          ))}
        </Grid>
        {found.length === 0 && <p class="nothing">No matching tenant has written recently.</p>}
        <Pager total={found.length} rows={ROWS} />
      </section>
      <Loads all={answer.node_loads ?? []} />
    </>
  );
}

function Loads(props: { all: NodeLoad[] }) {
  const hashring = param('hashring');
  const isShown = (load: NodeLoad) =>
    (!hashring || load.hashring === hashring) && (!param('tenant') || load.series > 0);
  const loads = props.all.filter(isShown);
  const most = Math.max(1, ...loads.map((load) => load.series));
  if (loads.length < 2) return null;
  return (
    <section class="panel usage">
      <Grid headings={['Node', 'Series that it owns', 'Tenants']}>
        <tbody>
          {loads.map((load) => (
            <tr>
              <td>
                {load.name} <span class="faint">{`${load.hashring} ${load.zone}`}</span>
              </td>
              <td data-name="Series">
                {count(load.series)}
                <Meter share={load.series / most} />
              </td>
              <td data-name="Tenants">{count(load.tenants)}</td>
            </tr>
          ))}
        </tbody>
      </Grid>
    </section>
  );
}

function nodesOf(placement: Placement | null, isAlone: boolean): string {
  if (!placement) return 'all nodes';
  const { owners, spares, moving } = placement;
  const isLong = owners.length > NODES_NAMED && !isAlone;
  const named = isLong ? [plural(owners.length, 'node')] : owners;
  const parts = [...named, ...spares.map((name) => `spare ${name}`)];
  return parts.join(', ') + (moving ? ' (moving)' : '');
}

function Row(props: { usage: Usage; stored?: Stored; nowMs: number; isAlone: boolean }) {
  const { usage, stored, nowMs } = props;
  const { tenant, limits } = usage;
  const own = href('tenants', { tenant });
  const refusals = [...usage.refusals].sort((a, b) => severity(b, nowMs) - severity(a, nowMs));
  const shown = props.isAlone ? refusals : refusals.slice(0, REFUSALS_SHOWN);
  return (
    <tbody>
      <tr>
        <td>
          <a class="tenant" href={own}>
            {tenant}
          </a>
          <div class="faint">
            {usage.hashring}
            {usage.placement !== undefined && `: ${nodesOf(usage.placement, props.isAlone)}`}
          </div>
        </td>
        <Use name="Series" used={usage.series} limit={limits.head_series_limit} />
        <Use name="Samples/s" used={usage.samples_per_second} limit={limits.ingestion_rate} />
        <Use
          name="Queries"
          used={usage.queries_running}
          limit={limits.max_concurrent_queries}
          note={` (${count(usage.queries_per_second)}/s)`}
        />
        <td data-name="Stored">{stored ? size(bytesOf(stored, tenant)) : '?'}</td>
        <td data-name="Per day">{stored ? <Trend stored={stored} tenant={tenant} /> : '?'}</td>
        <td class="value">
          <Onward tenant={tenant} except="Tenants" />
        </td>
      </tr>
      {shown.length > 0 && (
        <tr>
          <td colSpan={HEADINGS.length}>
            {shown.map((refusal) => (
              <RefusalLine refusal={refusal} nowMs={nowMs} />
            ))}
            {shown.length < refusals.length && (
              <a href={own}>{plural(refusals.length - shown.length, 'more reason')}</a>
            )}
          </td>
        </tr>
      )}
    </tbody>
  );
}

function Use(props: { name: string; used: number; limit: number | null; note?: string }) {
  const { used, limit } = props;
  const share = limit ? used / limit : 0;
  const tone = toneOf(share);
  return (
    <td data-name={props.name}>
      <span class={tone}>{count(used)}</span>
      <span class="faint">
        {limit && ` of ${count(limit)}`}
        {props.note}
      </span>
      {limit && <Meter share={share} tone={tone} />}
    </td>
  );
}

function RefusalLine(props: { refusal: Refusal; nowMs: number }) {
  const { refusal, nowMs } = props;
  const [noun, fate] = KINDS[refusal.kind] ?? ['request', refusal.kind];
  return (
    <p class={`problem ${['faint', 'warn', 'bad'][severity(refusal, nowMs) - 1]}`}>
      <b>
        {plural(refusal.count, noun)} {fate}: {refusal.reason}
      </b>
      , most recently {ago(nowMs - refusal.last_ms)}
      <span class="message faint">{refusal.message}</span>
    </p>
  );
}
