/** The view of rules: their alerts, their errors, and the groups that are late or wait. */

import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { getJson, PARTIAL } from '../api';
import { parseValue, shortNumber } from '../format';
import { Notice, Notices } from '../notices';
import { SeriesName } from '../series';
import { formatDuration } from '../time';
import { graphHref, href, param } from './address';
import { count, plural, sum } from './figures';
import { Choice, chosen, firstRow, Frame, Pager, Search, TenantField, Tile, when } from './parts';
import { usePoll } from './poll';
import { entriesOf, groupMatches, matchingAlerts, STATES, troublesOf } from './rules';
import type { Alert, Entry, Group, State } from './rules';

const REFRESH_MS = 10_000;

/** The rules of a hundred tenants are an answer of many megabytes. */
const REFRESH_ALL_MS = 30_000;

const ROWS = 50;

/** Alerts of a rule, and groups in trouble: how many are shown at first, and after each click. */
const FEW = 3;
const MORE = 50;

const FILTERS = Object.fromEntries([['', 'all'], ...STATES.map((state) => [state, state])]);

const TONES: Record<string, string> = { firing: 'bad', pending: 'warn', failing: 'bad' };

interface Answer {
  groups: Group[];
  entries: Entry[];
  warnings: string[];
  lacksAlertmanager: boolean;
}

async function load(path: string, signal: AbortSignal): Promise<Answer> {
  const [rules, lacksAlertmanager] = await Promise.all([
    getJson<{ data: { groups: Group[] }; warnings?: string[] }>(path, signal),
    getJson<{ data: { activeAlertmanagers: unknown[] } }>(
      path.replace('rules', 'alertmanagers'),
      signal,
    ).then(
      ({ data }) => data.activeAlertmanagers.length === 0,
      // The alerts matter more than this notice.
      () => false,
    ),
  ]);
  const { groups } = rules.data;
  return { groups, entries: entriesOf(groups), warnings: rules.warnings ?? [], lacksAlertmanager };
}

/** The rules of all tenants that the user may see, or of the one in the address. */
export function Alerts() {
  const tenant = param('tenant');
  return (
    <Frame
      title="Alerts"
      tenant={tenant}
      poll={usePoll(
        href('api/v1/rules', { tenant, ...PARTIAL }),
        tenant ? REFRESH_MS : REFRESH_ALL_MS,
        load,
      )}
      controls={
        <>
          <TenantField key={tenant} tenant={tenant} />
          <Choice label="State" name="state" options={FILTERS} />
          <Search label="Find rules" />
        </>
      }
      body={(answer) => <Overview answer={answer} />}
    />
  );
}

function Overview(props: { answer: Answer }) {
  const { groups, entries, warnings, lacksAlertmanager } = props.answer;
  const search = param('search').trim().toLowerCase();
  const troubled = groups.filter(
    (group) => troublesOf(group).length > 0 && groupMatches(group, search),
  );
  return (
    <>
      <Notices expr="" warnings={warnings} infos={[]} onGo={() => undefined} />
      {lacksAlertmanager && entries.some(({ rule }) => rule.type === 'alerting') && (
        <Notice kind="warning" title="These alerts are not being sent">
          This node has no Alertmanager. Configure one with <code>--alertmanagers.url</code>.
        </Notice>
      )}
      <Figures entries={entries} groups={groups} />
      {troubled.length > 0 && (
        <section class="panel troubled">
          <h2>{plural(troubled.length, 'group')} late or waiting</h2>
          <Few items={troubled} noun="group" show={(group) => <Trouble group={group} />} />
        </section>
      )}
      {entries.length > 0 ? (
        <List entries={entries} search={search} />
      ) : (
        <p class="nothing">
          There are no rules. Start the nodes with <code>--rule-file=[TENANT=]GLOB</code> to load
          Prometheus rule files or PrometheusRule objects.
        </p>
      )}
    </>
  );
}

/** Counts all rules, whatever the filters say. */
function Figures(props: { entries: Entry[]; groups: Group[] }) {
  const { entries, groups } = props;
  const alertsIn = (state: State) =>
    sum(entries, ({ rule }) => rule.alerts?.filter((alert) => alert.state === state).length ?? 0);
  const failing = entries.filter(({ states }) => states.includes('failing')).length;
  const unknown = entries.filter(({ states }) => states.includes('unknown')).length;
  const firing = alertsIn('firing');
  const pending = alertsIn('pending');
  return (
    <dl class="tiles">
      <Tile name="Firing alerts" value={count(firing)} tone={firing ? 'bad' : ''} />
      <Tile name="Pending alerts" value={count(pending)} tone={pending ? 'warn' : ''} />
      <Tile
        name="Failing rules"
        value={count(failing)}
        tone={failing ? 'bad' : ''}
        note={unknown ? `${count(unknown)} unknown` : ''}
      />
      <Tile
        name="Rules"
        value={count(entries.length)}
        note={`in ${plural(groups.length, 'group')}`}
      />
    </dl>
  );
}

function List(props: { entries: Entry[]; search: string }) {
  const { entries, search } = props;
  const state = chosen<string>('state', FILTERS);
  const found = useMemo(
    () =>
      entries.filter(
        (entry) =>
          (!state || entry.states.includes(state as State)) && matchingAlerts(entry, search),
      ),
    [entries, state, search],
  );
  const first = firstRow(found.length, ROWS);
  return (
    <section class="panel">
      {found.slice(first, first + ROWS).map((entry) => (
        <Row key={entry.key} entry={entry} search={search} state={state} />
      ))}
      {found.length === 0 && <p class="nothing">No rule matches.</p>}
      <Pager total={found.length} rows={ROWS} />
    </section>
  );
}

function Row(props: { entry: Entry; search: string; state: string }) {
  const { entry } = props;
  const { group, rule } = entry;
  const alerts = matchingAlerts(entry, props.search) ?? [];
  const order = props.state === 'pending' ? ['pending'] : ['firing', 'pending'];
  return (
    <article class="rule">
      <h2>
        {rule.name}{' '}
        {entry.states.map((state) => (
          <span class={`pill ${TONES[state] ?? 'faint'}`}>{state}</span>
        ))}
      </h2>
      <div class="faint">
        <Place group={group} />
        {!!rule.duration && ` · for ${formatDuration(rule.duration)}`}
      </div>
      <a class="series query" href={graphHref(group.tenant, rule.query)}>
        {rule.query}
      </a>
      {rule.lastError && <p class="problem bad message">{rule.lastError}</p>}
      <Few
        items={order.flatMap((state) => alerts.filter((alert) => alert.state === state))}
        noun="alert"
        show={(alert) => <AlertLine alert={alert} />}
      />
    </article>
  );
}

/** Where a group is defined, and who evaluated it when. */
function Place(props: { group: Group }) {
  const { tenant, file, name, interval, evaluator, lastEvaluation } = props.group;
  const lastMs = Date.parse(lastEvaluation);
  return (
    <>
      <a class="tenant" href={href('alerts', { tenant })}>
        {tenant}
      </a>{' '}
      · {file} · {name} · every {formatDuration(interval)}
      {evaluator && ` on ${evaluator}`} · {lastMs > 0 ? `last ${when(lastMs)}` : 'not evaluated'}
    </>
  );
}

function Trouble(props: { group: Group }) {
  return (
    <p class="problem warn">
      <b>{troublesOf(props.group).join('; ')}</b>
      <span class="message faint">
        <Place group={props.group} />
      </span>
    </p>
  );
}

function AlertLine(props: { alert: Alert }) {
  const { labels, annotations, state, activeAt, value } = props.alert;
  // The rule's heading has the name.
  const others = Object.entries(labels).filter(([name]) => name !== 'alertname');
  return (
    <div class={`problem alert ${TONES[state]}`}>
      <b>{state}</b>{' '}
      <span class="faint">
        active since {when(Date.parse(activeAt))}, value {shortNumber(parseValue(value))}{' '}
        {others.length > 0 && <SeriesName labels={Object.fromEntries(others)} />}
      </span>
      {Object.entries(annotations ?? {}).map(([name, text]) => (
        <span class="message">
          <span class="faint">{name}: </span>
          {/^https?:\/\/\S+$/.test(text) ? (
            <a href={text} rel="noreferrer">
              {text}
            </a>
          ) : (
            text
          )}
        </span>
      ))}
    </div>
  );
}

/** The first items of a list that may be long, and a button for more. */
function Few<T>(props: { items: T[]; noun: string; show(item: T): ComponentChildren }) {
  const { items } = props;
  const [shown, setShown] = useState(FEW);
  return (
    <>
      {items.slice(0, shown).map(props.show)}
      {items.length > shown && (
        <button type="button" class="link" onClick={() => setShown(shown + MORE)}>
          {plural(items.length - shown, `more ${props.noun}`)}
        </button>
      )}
    </>
  );
}
