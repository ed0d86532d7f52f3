/** What all views are made of: the frame, tiles, tables, meters and controls. */

import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { tenants } from '../names';
import { Notice, Notices } from '../notices';
import { utc } from '../preferences';
import { showInstant } from '../time';
import { change, graphHref, href, pageNumber, param } from './address';
import { count, plural } from './figures';
import type { Poll } from './poll';
import { NEAR } from './usage';

/** The colour of a figure. Its words say the same. */
export type Tone = 'good' | 'warn' | 'bad' | '';

/** The tone for the used share of a limit. */
export function toneOf(share: number): Tone {
  return share >= 1 ? 'bad' : share >= NEAR ? 'warn' : '';
}

/** A time to the second, in the chosen zone. The greatest integers stand for an open end. */
export function when(ms: number): string {
  return Math.abs(ms) > 8e15 ? 'any time' : showInstant(ms, utc.value).slice(0, 19);
}

interface FrameProps<T> {
  title: string;
  tenant?: string;
  poll: Poll<T>;
  controls?: ComponentChildren;
  body(data: T): ComponentChildren;
}

/** Title, controls and the age of the data, above the body or the reason why it is missing. */
export function Frame<T>(props: FrameProps<T>) {
  const { title, tenant, poll } = props;
  const { data, at, error, busy } = poll;
  return (
    <main class="view" aria-busy={busy}>
      <div class="view-head">
        <h1>
          {tenant ? (
            <>
              <a href={title.toLowerCase()}>{title}</a> / {tenant}
            </>
          ) : (
            title
          )}
        </h1>
        {tenant && <Onward tenant={tenant} except={title} />}
        {props.controls}
        <span class="updated faint">
          {busy ? 'Loading…' : at && `Updated ${when(at).slice(11)}`}{' '}
          <button type="button" class="link" onClick={poll.refresh}>
            Refresh
          </button>
        </span>
      </div>
      {error && (
        <Notice kind="error" title={at ? `Stale: as of ${when(at)}` : `Error (${error.kind})`}>
          <p>{error.message}</p>
        </Notice>
      )}
      {data && <div class={error || busy ? 'stale' : ''}>{props.body(data)}</div>}
    </main>
  );
}

/** Links to the other views of a tenant. */
export function Onward(props: { tenant: string; except: string }) {
  const { tenant } = props;
  return (
    <span class="onward">
      {['Tenants', 'Alerts', 'Queries', 'Cardinality', 'Usage', 'Blocks'].map(
        (view) =>
          view !== props.except && (
            <a href={href(view.toLowerCase(), { tenant })}>
              {view === 'Tenants' ? 'Limits' : view}
            </a>
          ),
      )}
      <a href={graphHref(tenant, '')}>Graph</a>
    </span>
  );
}

/** The part of an answer that says which nodes it lacks. */
export interface Coverage {
  nodes_missing: number;
  nodes_missing_names: string[] | null;
  warnings?: string[];
}

/** Says that an answer lacks tenants or nodes, and which figures are too low for that. */
export function Missing(props: { of: Coverage; figures: string }) {
  const { nodes_missing: missing, nodes_missing_names: names, warnings = [] } = props.of;
  return (
    <>
      <Notices expr="" warnings={warnings} infos={[]} onGo={() => undefined} />
      {missing > 0 && (
        <Notice kind="incomplete" title="This result is incomplete">
          No data from {plural(missing, 'node')}
          {names && ` (${names.join(', ')})`}, so {props.figures} may be too low.
        </Notice>
      )}
    </>
  );
}

/** One headline figure. */
export function Tile(props: { name: string; value: string; note?: string; tone?: Tone }) {
  return (
    <div class="panel tile">
      <dt class="faint">{props.name}</dt>
      <dd>
        <b class={props.tone}>{props.value}</b>
        <span class="faint">{props.note}</span>
      </dd>
    </div>
  );
}

/** A table. A heading that begins with `#` stands above numbers. */
export function Grid(props: { headings: string[]; children: ComponentChildren }) {
  return (
    <div class="table-frame">
      <table>
        <thead>
          <tr>
            {props.headings.map((text) => (
              <th scope="col" class={text[0] === '#' ? 'value' : ''}>
                {text.replace('#', '')}
              </th>
            ))}
          </tr>
        </thead>
        {props.children}
      </table>
    </div>
  );
}

/** A bar that is filled to a share, from 0 to 1. */
export function Meter(props: { share: number; tone?: Tone }) {
  return (
    <div class={`meter ${props.tone ?? ''}`}>
      <div style={{ width: `${Math.min(1, props.share) * 100}%` }} />
    </div>
  );
}

/** The value of a parameter if it is one of the options, else the first option. */
export function chosen<K extends string>(name: string, options: Record<K, unknown>): K {
  const keys = Object.keys(options) as [K, ...K[]];
  return keys.find((key) => key === param(name)) ?? keys[0];
}

/** Chooses a parameter of the address. `options` has the text for each value. */
export function Choice(props: { label: string; name: string; options: Record<string, string> }) {
  const { name, options } = props;
  return (
    <label class="field">
      <span>{props.label}</span>
      <select
        value={chosen(name, options)}
        onChange={(event) => change({ [name]: event.currentTarget.value })}
      >
        {Object.entries(options).map(([value, text]) => (
          <option value={value}>{text}</option>
        ))}
      </select>
    </label>
  );
}

/** Asks for the names only when somebody wants them: that is a query over all tenants. */
export function TenantField(props: { tenant: string }) {
  const [names, setNames] = useState<string[]>([]);
  return (
    <label class="field">
      <span>Tenant</span>
      <input
        type="search"
        list="tenants"
        placeholder="all tenants"
        defaultValue={props.tenant}
        onFocus={() => void tenants().then(setNames, () => setNames([]))}
        onChange={(event) => change({ tenant: event.currentTarget.value.trim() })}
      />
      <datalist id="tenants">
        {names.map((name) => (
          <option value={name} />
        ))}
      </datalist>
    </label>
  );
}

/** Narrows a list to the rows that contain a text. */
export function Search(props: { label: string }) {
  return (
    <input
      type="search"
      aria-label={props.label}
      placeholder={props.label}
      value={param('search')}
      onInput={(event) => change({ search: event.currentTarget.value }, 'replaceState')}
    />
  );
}

/** The first row of the present page; a page beyond the end stands for the last one. */
export function firstRow(total: number, rows: number): number {
  return Math.max(0, Math.min(pageNumber(), Math.ceil(total / rows)) - 1) * rows;
}

/** Goes through a list that has more than one page. */
export function Pager(props: { total: number; rows: number }) {
  const { total, rows } = props;
  const first = firstRow(total, rows);
  const button = (text: string, step: number, disabled: boolean) => (
    <button
      type="button"
      class="link"
      disabled={disabled}
      onClick={() => change({ page: first / rows + 1 + step })}
    >
      {text}
    </button>
  );
  if (total <= rows) return null;
  return (
    <p class="pager faint">
      {button('Previous', -1, first === 0)}
      {count(first + 1)}–{count(Math.min(total, first + rows))} of {count(total)}
      {button('Next', 1, first + rows >= total)}
    </p>
  );
}
