/** One panel: an expression, its settings, and its answer as table or graph. */

import { useSignal } from '@preact/signals';
import { AnswerSettings, TimeSettings } from './controls';
import { Editor } from './editor';
import { Explain } from './explain/explain';
import { loadTime } from './format';
import { ResultGraph } from './graph/graph';
import { CrossIcon } from './icons';
import { ErrorNotice, missingData, Notices } from './notices';
import { removePanel, type Finished, type Outcome, type Panel } from './panels';
import { ResultTable } from './table';
import { formatDuration } from './time';
import { Toolbar } from './toolbar';
import type { Tab } from './url';
import { Welcome } from './welcome';

const TABS: Tab[] = ['table', 'graph', 'explain'];

/** A panel as a card. */
export function PanelCard(props: { panel: Panel; number: number }) {
  const { panel, number } = props;
  const loading = panel.loading.value;
  const { tenant } = panel.options.value;
  // Only a narrow window folds the options, so that the result is on its first screen.
  const isFolded = useSignal(true);
  return (
    <section
      class={isFolded.value ? 'panel folded' : 'panel'}
      aria-label={`Panel ${number}`}
      aria-busy={loading}
    >
      <div class={loading ? 'progress running' : 'progress'} />
      <div class="ask">
        <Editor panel={panel} number={number} />
        {loading ? (
          <button type="button" class="execute cancel" onClick={() => panel.cancel()}>
            Cancel
          </button>
        ) : (
          <button type="button" class="execute" onClick={() => panel.execute()}>
            Execute
          </button>
        )}
        <button
          type="button"
          class="quiet unfold"
          aria-expanded={!isFolded.value}
          onClick={() => (isFolded.value = !isFolded.value)}
        >
          Options{tenant && ` (tenant ${tenant})`}
        </button>
        <button
          type="button"
          class="quiet icon-button remove"
          aria-label="Remove panel"
          title="Remove panel"
          onClick={() => removePanel(panel)}
        >
          <CrossIcon />
        </button>
      </div>
      <div class="bar">
        <AnswerSettings panel={panel} />
        <Statistics outcome={panel.outcome.value} />
      </div>
      <div class="bar views">
        <Tabs panel={panel} />
        <TimeSettings panel={panel} />
      </div>
      {panel.outcome.value.kind !== 'idle' && <Toolbar panel={panel} />}
      <div
        class={loading ? 'result stale' : 'result'}
        role="tabpanel"
        id={`result-${panel.id}`}
        aria-labelledby={`tab-${panel.options.value.tab}-${panel.id}`}
      >
        <Result panel={panel} />
      </div>
    </section>
  );
}

function Tabs(props: { panel: Panel }) {
  const { panel } = props;
  const chosen = panel.options.value.tab;
  const onKey = (event: KeyboardEvent) => {
    if (event.key !== 'ArrowLeft' && event.key !== 'ArrowRight') return;
    const step = event.key === 'ArrowLeft' ? -1 : 1;
    const next = TABS.at((TABS.indexOf(chosen) + step) % TABS.length) ?? chosen;
    panel.change({ tab: next });
    document.getElementById(`tab-${next}-${panel.id}`)?.focus();
  };
  const tab = (name: Tab, text: string) => (
    <button
      type="button"
      role="tab"
      id={`tab-${name}-${panel.id}`}
      aria-selected={chosen === name}
      aria-controls={`result-${panel.id}`}
      tabIndex={chosen === name ? 0 : -1}
      onClick={() => chosen !== name && panel.change({ tab: name })}
    >
      {text}
    </button>
  );
  return (
    <div class="tabs" role="tablist" aria-label="View" onKeyDown={onKey}>
      {tab('table', 'Table')}
      {tab('graph', 'Graph')}
      {tab('explain', 'Explain')}
    </div>
  );
}

function Statistics(props: { outcome: Outcome }) {
  const { outcome } = props;
  if (outcome.kind !== 'answer') return null;
  const { data, warnings } = outcome.answer;
  const { window } = outcome.request;
  const list = data.resultType === 'vector' || data.resultType === 'matrix';
  return (
    <dl class="statistics">
      {missingData(warnings).length > 0 && (
        <div>
          <dt class="unseen">Result</dt>
          <dd class="badge">incomplete</dd>
        </div>
      )}
      <Figure name="Load time" value={loadTime(outcome.ms)} />
      {window && <Figure name="Resolution" value={formatDuration(window.step)} />}
      <Figure name="Series" value={String(list ? data.result.length : 1)} />
    </dl>
  );
}

function Figure(props: { name: string; value: string }) {
  return (
    <div>
      <dt>{props.name}</dt>
      <dd>{props.value}</dd>
    </div>
  );
}

function Result(props: { panel: Panel }) {
  const { panel } = props;
  const outcome = panel.outcome.value;
  if (outcome.kind === 'idle') return <Idle panel={panel} />;
  if (outcome.kind === 'cancelled')
    return <p class="nothing">Cancelled. Click Execute to retry.</p>;
  const about = {
    expr: outcome.request.options.expr,
    onGo: (offset: number) => panel.field.peek()?.focusAt(offset),
  };
  return (
    <>
      {outcome.kind === 'error' ? (
        <ErrorNotice
          error={outcome.error}
          onPartial={() => panel.change({ partial: true })}
          {...about}
        />
      ) : (
        <Notices warnings={outcome.answer.warnings} infos={outcome.answer.infos} {...about} />
      )}
      <View panel={panel} outcome={outcome} />
    </>
  );
}

function View({ panel, outcome }: { panel: Panel; outcome: Finished }) {
  const { options, window } = outcome.request;
  if (options.tab === 'explain') return <Explain outcome={outcome} />;
  if (outcome.kind === 'error') return null;
  const { answer, exemplars } = outcome;
  if (!window) return <ResultTable panel={panel} expr={options.expr} data={answer.data} />;
  return <ResultGraph {...{ panel, window, exemplars }} data={answer.data} />;
}

function Idle(props: { panel: Panel }) {
  const { panel } = props;
  if (panel.loading.value) return <p class="nothing">Loading…</p>;
  return <Welcome onPick={(expr) => pick(panel, expr)} />;
}

function pick(panel: Panel, expr: string): void {
  panel.draft.value = expr;
  panel.execute();
}
