/** The metrics explorer: finds a metric, shows its labels, and builds a selector. */

import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { labelNames, labelValues, metadata, type ApiError, type Metadata } from './api';
import { IconButton } from './controls';
import { metricSelector } from './format';
import { CrossIcon } from './icons';
import { missingData, Notice, Notices } from './notices';
import { asApiError, type Panel } from './panels';
import { metadataOf, selectorOf, usualQuery, type Chosen } from './selectors';
import { count } from './views/figures';

/** Metrics that are listed at once. The search finds the others. */
const METRICS_SHOWN = 200;
const VALUES_SHOWN = 50;
/** Values of a label that are fetched. */
const VALUES_MAX = 10_000;

/** Loads something once, and shows it or the error. */
function Loaded<T>(props: { load(): Promise<T>; show(data: T): ComponentChildren }) {
  const [state, setState] = useState<{ data?: T; error?: ApiError }>({});
  useEffect(() => {
    props.load().then(
      (data) => setState({ data }),
      (error: unknown) => setState({ error: asApiError(error) }),
    );
  }, []);
  if (state.error) {
    return (
      <Notice kind="error" title={`Error (${state.error.kind})`}>
        <p>{state.error.message}</p>
      </Notice>
    );
  }
  return <>{state.data === undefined ? <p class="faint">Loading…</p> : props.show(state.data)}</>;
}

function Warnings(props: { warnings: string[] }) {
  return <Notices expr="" warnings={props.warnings} infos={[]} onGo={() => undefined} />;
}

/** A modal dialog for the tenant of a panel. */
export function Explorer(props: { panel: Panel; onClose(): void }) {
  const { panel } = props;
  const { tenant } = panel.options.peek();
  const dialog = useRef<HTMLDialogElement>(null);
  const input = useRef<HTMLInputElement>(null);
  const [search, setSearch] = useState('');
  const [metric, setMetric] = useState<string | null>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useEffect(() => input.current?.focus(), [metric]);
  const close = () => dialog.current?.close();
  const open = (name: string | null) => (setMetric(name), setSearch(''));
  const what = metric === null ? 'Search names and help texts' : 'Search label values';
  const load = () => Promise.all([labelValues('__name__', { tenant }), metadata(tenant)]);
  return (
    <dialog class="explorer" ref={dialog} aria-label="Metrics explorer" onClose={props.onClose}>
      <div class="explorer-head">
        <h2>{metric ?? `Metrics of ${tenant === '' ? 'all tenants' : tenant}`}</h2>
        {metric !== null && (
          <button type="button" class="link" onClick={() => open(null)}>
            All metrics
          </button>
        )}
        <IconButton label="Close" onClick={close} icon={<CrossIcon />} />
        <input
          ref={input}
          aria-label={what}
          placeholder={what}
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
      </div>
      <Loaded
        load={load}
        show={([{ names, warnings }, all]) =>
          metric === null ? (
            <>
              <Warnings warnings={warnings} />
              <Metrics names={names} all={all} search={search} onPick={open} />
            </>
          ) : (
            <Metric {...{ panel, search, close }} name={metric} about={metadataOf(all, metric)} />
          )
        }
      />
    </dialog>
  );
}

function matches(search: string, text: string): boolean {
  const lower = text.toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => lower.includes(word));
}

function Metrics(props: {
  names: string[];
  all: Map<string, Metadata>;
  search: string;
  onPick(name: string): void;
}) {
  const { names, all, search } = props;
  const found = names.filter((it) => matches(search, `${it} ${metadataOf(all, it)?.help ?? ''}`));
  return (
    <>
      <ul>
        {found.slice(0, METRICS_SHOWN).map((name) => (
          <li key={name}>
            <button type="button" class="quiet metric" onClick={() => props.onPick(name)}>
              <code class="t-metric">{name}</code>
              <span class="faint">{metadataOf(all, name)?.type}</span>
              <span class="faint">{metadataOf(all, name)?.help}</span>
            </button>
          </li>
        ))}
      </ul>
      <p class="more" role="status">
        {count(Math.min(found.length, METRICS_SHOWN))} of {count(names.length)} metrics are shown.
      </p>
    </>
  );
}

function Metric(props: {
  panel: Panel;
  name: string;
  about: Metadata | undefined;
  search: string;
  close(): void;
}) {
  const { panel, name, about, search, close } = props;
  const [chosen, setChosen] = useState<Chosen>(new Map());
  const scope = { tenant: panel.options.peek().tenant, 'match[]': metricSelector(name) };
  const selector = selectorOf(name, chosen);
  const usual = usualQuery(name, about?.type, selector);
  const toggle = (label: string, value: string) => {
    const before = chosen.get(label) ?? [];
    const after = before.includes(value) ? before.filter((it) => it !== value) : [...before, value];
    setChosen(new Map(chosen).set(label, after));
  };
  const graph = () => {
    close();
    panel.draft.value = usual.expr;
    panel.change({ tab: 'graph', display: usual.isHistogram ? 'heatmap' : 'lines' });
  };
  const values = (label: string) => (
    <Loaded
      key={label}
      load={() => labelValues(label, { ...scope, limit: String(VALUES_MAX) })}
      show={({ names, warnings }) => (
        <>
          <Values {...{ label, search, toggle }} values={names} chosen={chosen.get(label) ?? []} />
          {missingData(warnings).length > 0 && <p class="warn">Some values are missing.</p>}
        </>
      )}
    />
  );
  return (
    <>
      {about && <p class="faint">{[about.type, about.help].filter(Boolean).join(': ')}</p>}
      <div class="use">
        <code>{selector}</code>
        <button type="button" class="link" onClick={() => (close(), panel.insert(selector))}>
          Insert
        </button>
      </div>
      <div class="use">
        <code>{usual.expr}</code>
        <button type="button" class="link" onClick={graph}>
          Graph
        </button>
      </div>
      <Loaded
        load={() => labelNames(scope)}
        show={({ names, warnings }) => (
          <>
            <Warnings warnings={warnings} />
            {names.filter((label) => label !== '__name__').map(values)}
          </>
        )}
      />
    </>
  );
}

function Values(props: {
  label: string;
  values: string[];
  chosen: string[];
  search: string;
  toggle(label: string, value: string): void;
}) {
  const { label, values, chosen, search } = props;
  const found = values.filter((value) => chosen.includes(value) || matches(search, value));
  const total = `${count(values.length)}${values.length >= VALUES_MAX ? '+' : ''}`;
  return (
    <section aria-label={label}>
      <h3>
        <code class="t-label">{label}</code> <span class="faint">{total}</span>
      </h3>
      <div class="values">
        {found.slice(0, VALUES_SHOWN).map((value) => (
          <button
            type="button"
            key={value}
            aria-pressed={chosen.includes(value)}
            onClick={() => props.toggle(label, value)}
          >
            {value}
          </button>
        ))}
        {found.length > VALUES_SHOWN && (
          <span class="faint">and {count(found.length - VALUES_SHOWN)} more</span>
        )}
      </div>
    </section>
  );
}
