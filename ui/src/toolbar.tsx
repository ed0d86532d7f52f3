/** The settings above a result: how it is shown, refreshed and exported. */

import { Select, Switch } from './controls';
import { toCsv } from './csv';
import { displayOf } from './graph/graph';
import { missingData } from './notices';
import type { Answer } from './api';
import { ordered } from './order';
import type { Panel } from './panels';
import { formatDuration, parseDuration } from './time';
import { DISPLAYS, type Order } from './url';

const REFRESHES = { '': 'off', '5s': '5s', '15s': '15s', '1m': '1m', '5m': '5m' };
const DISPLAY_NAMES = { lines: 'Lines', stacked: 'Stacked', heatmap: 'Heatmap' };
/** The browser reads a download in the background. */
const DOWNLOAD_KEPT_MS = 60_000;

/** The settings of the chosen tab. */
export function Toolbar({ panel }: { panel: Panel }) {
  const { tab, exemplars, exact, expr, order, refresh, explainsRange } = panel.options.value;
  const outcome = panel.outcome.value;
  const answer = outcome.kind === 'answer' ? outcome.answer : undefined;
  if (tab === 'explain') {
    return (
      <div class="bar toolbar">
        <Switch
          label="Range query"
          hint="Explain the query as a graph runs it"
          on={explainsRange}
          onChange={(on) => panel.change({ explainsRange: on })}
        />
      </div>
    );
  }
  return (
    <div class="bar toolbar">
      {tab === 'graph' && <Displays panel={panel} answer={answer} />}
      {tab === 'graph' && (
        <Switch
          label="Exemplars"
          hint="Show traced observations as points"
          on={exemplars}
          onChange={(on) => panel.change({ exemplars: on })}
        />
      )}
      <Switch
        label="Exact values"
        hint="Show all digits"
        on={exact}
        onChange={(on) => panel.show({ exact: on })}
      />
      <Select
        label="Refresh"
        value={refresh === null ? '' : formatDuration(refresh)}
        options={REFRESHES}
        onChange={(value) => panel.change({ refresh: parseDuration(value) })}
      />
      {answer && (
        <button type="button" class="link" onClick={() => download(answer, expr, order)}>
          Export CSV
        </button>
      )}
    </div>
  );
}

function Displays({ panel, answer }: { panel: Panel; answer: Answer | undefined }) {
  const shown = displayOf(answer?.data, panel.options.value.display);
  return (
    <div class="segments" role="group" aria-label="Display">
      {DISPLAYS.map((display) => (
        <button
          type="button"
          aria-pressed={display === shown}
          disabled={displayOf(answer?.data, display) !== display}
          onClick={() => panel.show({ display })}
        >
          {DISPLAY_NAMES[display]}
        </button>
      ))}
    </div>
  );
}

function download({ data, warnings }: Answer, expr: string, order: Order): void {
  const csv = toCsv(ordered(data, expr, order));
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([csv], { type: 'text/csv' }));
  link.download = missingData(warnings).length > 0 ? 'query-incomplete.csv' : 'query.csv';
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_KEPT_MS);
}
