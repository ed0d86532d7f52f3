/** The legend of a line graph. It chooses the lines, and sorts them by their values. */

import { useSignal, type Signal } from '@preact/signals';
import { compactNumber } from '../format';
import type { Panel } from '../panels';
import { isDark } from '../preferences';
import { SeriesName } from '../series';
import { SORTS } from '../url';
import { count } from '../views/figures';
import { isolated, toggled } from './choice';
import { lineColor } from './colors';
import type { Line } from './lines';

/** Rows that are shown at first. A thousand take longer to lay out than the graph to draw. */
export const ROWS_SHOWN = 100;

const TITLES = { min: 'Min', max: 'Max', last: 'Last' };

interface Props {
  panel: Panel;
  lines: Line[];
  shown: Line[];
  /** A position in `shown`. */
  focused: Signal<number | null>;
}

/** A row for each line. */
export function Legend({ panel, lines, shown, focused }: Props) {
  const showsAll = useSignal(false);
  const { sort, only, hide, exact, display } = panel.options.value;
  const rank = (line: Line) => (sort === '' || Number.isNaN(line[sort]) ? -Infinity : line[sort]);
  const sorted = [...lines].sort((a, b) => rank(b) - rank(a) || 0);
  const rows = showsAll.value ? sorted : sorted.slice(0, ROWS_SHOWN);
  const toggle = (line: Line) => panel.show(toggled(lines, { only, hide }, line.id));
  const click = (line: Line, event: MouseEvent) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) toggle(line);
    else panel.show(isolated(lines, { only, hide }, line.id));
  };
  // Standing out redraws all lines, and areas need no help.
  const point = (line: Line | null) => {
    const row =
      line === null || shown.length > ROWS_SHOWN || display === 'stacked'
        ? -1
        : shown.indexOf(line);
    focused.value = row < 0 ? null : row;
  };
  return (
    <div class="legend" onMouseLeave={() => point(null)}>
      <table aria-label="Legend">
        <thead>
          <tr>
            <th scope="col">
              Series{' '}
              {shown.length < lines.length && (
                <button
                  type="button"
                  class="link"
                  onClick={() => panel.show({ only: [], hide: [] })}
                >
                  Show all
                </button>
              )}
            </th>
            {SORTS.map((by) => (
              <th scope="col" class="value" aria-sort={by === sort ? 'descending' : undefined}>
                <button
                  type="button"
                  class="quiet"
                  onClick={() => panel.show({ sort: by === sort ? '' : by })}
                >
                  {TITLES[by]}
                </button>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((line) => (
            <tr key={line.color} onMouseEnter={() => point(line)}>
              <td>
                <div class="legend-name">
                  <button
                    type="button"
                    class="legend-line"
                    aria-pressed={shown.includes(line)}
                    onClick={(event) => click(line, event)}
                  >
                    <span class="swatch" style={{ color: lineColor(line.color, isDark.value) }} />
                    <SeriesName labels={line.labels} />
                  </button>
                  <button type="button" class="link toggle" onClick={() => toggle(line)}>
                    {shown.includes(line) ? 'hide' : 'show'}
                  </button>
                </div>
              </td>
              {SORTS.map((by) => (
                <td class="value" title={String(line[by])}>
                  {exact ? String(line[by]) : compactNumber(line[by], 4)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length < lines.length && (
        <button type="button" class="link" onClick={() => (showsAll.value = true)}>
          List all {count(lines.length)} series
        </button>
      )}
    </div>
  );
}
