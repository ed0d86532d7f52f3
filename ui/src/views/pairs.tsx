/** The part of the view of tenants that shows HA pairs, and what an election would save. */

import { useState } from 'preact/hooks';
import { getJson, type ApiError } from '../api';
import { href } from './address';
import { ago, count, plural } from './figures';
import { Grid, when, type Tone } from './parts';
import { usePoll } from './poll';
import type { Refusal } from './usage';

const ROUTE = 'api/v1/granary/pairs';
const REFRESH_MS = 10_000;

/** Longer than a node takes for an estimate. */
const ESTIMATE_TIMEOUT_MS = 30_000;

/** Pairs, reasons and estimates in a list of several tenants; a tenant's own page has all. */
const ROWS = 20;

/** The words and the colour of each state, the worst first. */
const STATES: Record<string, [string, Tone]> = {
  target_missing: ['target missing', 'bad'],
  stored_twice: ['stored twice', 'warn'],
  switching: ['switching', 'warn'],
  stored_once: ['stored once', 'good'],
};

interface Pair {
  name: string;
  state: string;
  elected: string;
  last_request_ms: number | null;
  successor: string | null;
  standbys: { name: string; last_request_ms: number | null }[];
  switches: number;
  last_switch_ms: number | null;
  problems: string[];
}

interface Saving {
  series: number;
  series_saved: number;
  limits: string | null;
  obstacle: string | null;
}

interface Answer {
  time_ms: number;
  warnings?: string[];
  savings_error: string | null;
  tenants: { tenant: string; pairs: Pair[]; doubled: Refusal[]; saving: Saving | null }[];
}

interface Props {
  /** That of the address, or an empty text. */
  tenant: string;
  /** The tenants that match the filters of the view. */
  matching: Set<string>;
}

function rank(pair: Pair): number {
  return 2 * Object.keys(STATES).indexOf(pair.state) + Number(pair.problems.length === 0);
}

/** The pairs with an elected server, the worst first. */
export function Pairs(props: Props) {
  const { tenant, matching } = props;
  const path = href(ROUTE, { tenant });
  const { data, error, busy } = usePoll(path, REFRESH_MS, getJson<Answer>);
  const rows = (busy ? [] : (data?.tenants ?? [])).filter((row) => matching.has(row.tenant));
  const nowMs = data?.time_ms ?? 0;
  const most = tenant ? Infinity : ROWS;
  const pairs = rows
    .flatMap((row) => row.pairs.map((pair) => ({ owner: row.tenant, pair })))
    .sort((a, b) => rank(a.pair) - rank(b.pair));
  const doubled = rows.flatMap((row) => row.doubled.map((why) => ({ owner: row.tenant, why })));
  return (
    <section class="panel usage pairs" aria-busy={busy}>
      <h2>HA pairs</h2>
      {error && (
        <p class="problem bad">
          {data ? 'The pairs are out of date' : 'The pairs are unknown'}: {error.message}
        </p>
      )}
      {pairs.length > 0 && (
        <Grid headings={['Pair', 'State', 'Elected server', 'Standbys', 'Last switch']}>
          {pairs.slice(0, most).map(({ owner, pair }) => (
            <Row key={`${owner}/${pair.name}`} tenant={owner} pair={pair} nowMs={nowMs} />
          ))}
        </Grid>
      )}
      {pairs.length > most && (
        <p class="faint">And {plural(pairs.length - most, 'more pair')}: choose a tenant.</p>
      )}
      {doubled.slice(0, most).map(({ owner, why }) => (
        <p class="problem warn">
          <b>
            Both servers stored for {owner}: {why.reason}
          </b>
          , most recently {ago(nowMs - why.last_ms)}. No sample was refused.
          <span class="message faint">{why.message}</span>
        </p>
      ))}
      {!busy && !error && pairs.length === 0 && <p class="faint">No pair has an elected server.</p>}
      {!(tenant && pairs.length > 0) && <Savings key={tenant} {...props} />}
    </section>
  );
}

function Row(props: { tenant: string; pair: Pair; nowMs: number }) {
  const { tenant, pair, nowMs } = props;
  const [words, tone] = STATES[pair.state] ?? [pair.state, ''];
  const lastMs = pair.last_switch_ms;
  return (
    <tbody>
      <tr>
        <td>
          <bdi>{pair.name}</bdi>
          <div class="faint">
            <a href={href('tenants', { tenant })}>{tenant}</a>
          </div>
        </td>
        <td data-name="State">
          <span class={`pill ${tone}`}>{words}</span>
          {pair.successor !== null && <bdi> to {pair.successor}</bdi>}
        </td>
        <td data-name="Elected server">
          <Server name={pair.elected} lastMs={pair.last_request_ms} nowMs={nowMs} />
        </td>
        <td data-name="Standbys">
          {pair.standbys.map((standby) => (
            <Server name={standby.name} lastMs={standby.last_request_ms} nowMs={nowMs} />
          ))}
          {pair.standbys.length === 0 && <span class="faint">none</span>}
        </td>
        <td data-name="Last switch">
          {lastMs === null ? (
            <span class="faint">never</span>
          ) : (
            <>
              <span title={when(lastMs)}>{ago(nowMs - lastMs)}</span>
              <div class="faint">{count(pair.switches)} in all</div>
            </>
          )}
        </td>
      </tr>
      {pair.problems.length > 0 && (
        <tr>
          <td colSpan={5}>
            {pair.problems.map((problem) => (
              <p class="problem warn">{problem}</p>
            ))}
          </td>
        </tr>
      )}
    </tbody>
  );
}

function Server(props: { name: string; lastMs: number | null; nowMs: number }) {
  const { name, lastMs, nowMs } = props;
  return (
    <>
      <bdi>{name}</bdi>
      <div class="faint">{lastMs === null ? 'no request' : `sent ${ago(nowMs - lastMs)}`}</div>
    </>
  );
}

/** An estimate reads the labels of all series in memory, so only a click asks for one. */
function Savings(props: Props) {
  const [outcome, setOutcome] = useState<Answer | string>();
  const [busy, setBusy] = useState(false);

  function estimate(): void {
    setBusy(true);
    const path = href(ROUTE, { tenant: props.tenant, savings: 'true' });
    void getJson<Answer>(path, AbortSignal.timeout(ESTIMATE_TIMEOUT_MS))
      .then(
        (answer) => setOutcome(answer.savings_error ?? answer),
        (error: unknown) => setOutcome((error as ApiError).message),
      )
      .finally(() => setBusy(false));
  }

  return (
    <>
      <p>
        <button type="button" class="link" disabled={busy} onClick={estimate}>
          {busy ? 'Counting series…' : 'Estimate what storing pairs once would save'}
        </button>
      </p>
      {typeof outcome === 'string' && <p class="problem bad">No estimate: {outcome}</p>}
      {typeof outcome === 'object' && <Estimates answer={outcome} matching={props.matching} />}
    </>
  );
}

function Estimates(props: { answer: Answer; matching: Set<string> }) {
  const { answer, matching } = props;
  const all = answer.tenants
    .flatMap(({ tenant, saving }) => (saving && matching.has(tenant) ? [{ tenant, saving }] : []))
    .sort((a, b) => b.saving.series_saved - a.saving.series_saved);
  return (
    <>
      {answer.warnings?.map((warning) => (
        <p class="problem warn">{warning}</p>
      ))}
      {all.length === 0 && <p class="faint">No other pair is stored twice.</p>}
      {all.slice(0, ROWS).map(({ tenant, saving }) => (
        <p class="problem saving">
          <b>
            {tenant} would save about {count(saving.series_saved)} of its {count(saving.series)}{' '}
            series ({Math.round((100 * saving.series_saved) / saving.series)}%).
          </b>{' '}
          {saving.limits === null
            ? `Do not switch it on yet: ${saving.obstacle}.`
            : 'Read docs/how-to/ha-pairs.md, and add this to the limits file:'}
          <code class="message">{saving.limits}</code>
        </p>
      ))}
      {all.length > ROWS && <p class="faint">And {plural(all.length - ROWS, 'more tenant')}.</p>}
    </>
  );
}
