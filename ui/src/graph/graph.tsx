/** The result of a range query as lines, stacked areas or a heatmap. */

import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import type { Data, Exemplar, MatrixSeries, Window } from '../api';
import { compactNumber, readableNumber } from '../format';
import type { Panel } from '../panels';
import { isDark, utc } from '../preferences';
import { SeriesName } from '../series';
import { showInstant } from '../time';
import type { Display } from '../url';
import { count, plural } from '../views/figures';
import { Chart, type Drawing } from './chart';
import { shownLines } from './choice';
import { heatColors, lineColor } from './colors';
import { hasBuckets, heatmapOf, heightOf, type Heatmap } from './heatmap';
import { Legend, ROWS_SHOWN } from './legend';
import { isOfLine, linesOf, signOf, stacked, stepTimes, type Line } from './lines';
import { heatLayers, lineLayers, rasterLayers } from './plot';

const LINES_MAX = 1000;
/** Lines with more points in all are drawn without antialiasing. */
const SMOOTH_POINTS_MAX = 300_000;
const EXEMPLARS_DRAWN = 1000;
const EXEMPLARS_LISTED = 50;

interface Props {
  panel: Panel;
  series: MatrixSeries[];
  window: Window;
  exemplars: Exemplar[];
}

function hasFloats(series: MatrixSeries): boolean {
  return 'values' in series;
}

/** The chosen display if it can show the result, or else one that can. */
export function displayOf(data: Data | undefined, chosen: Display): Display {
  if (data?.resultType !== 'matrix' || data.result.length === 0) return chosen;
  if (!data.result.some(hasFloats)) return 'heatmap';
  return chosen === 'heatmap' && !data.result.some(hasBuckets) ? 'lines' : chosen;
}

/** The graph of a result, with its legend. `exemplars` are sorted by value, the largest first. */
export function ResultGraph(props: Omit<Props, 'series'> & { data: Data }) {
  const { panel, data } = props;
  const series = data.resultType === 'matrix' ? data.result : [];
  if (series.length === 0) {
    return <p class="nothing">No series match this expression in this range.</p>;
  }
  const { display, expr } = panel.options.value;
  const View = displayOf(data, display) === 'heatmap' ? HeatGraph : LineGraph;
  return <View key={expr} {...props} series={series} />;
}

/** An even sample of the exemplars, which includes the largest. */
function thinned(exemplars: Exemplar[]): Exemplar[] {
  const every = Math.ceil(exemplars.length / (EXEMPLARS_DRAWN - EXEMPLARS_LISTED));
  return exemplars.filter((_, at) => at < EXEMPLARS_LISTED || at % every === 0);
}

function LineGraph({ panel, series, window, exemplars: all }: Props) {
  const { display, only, hide, exact } = panel.options.value;
  const [stacks, dark] = [display === 'stacked', isDark.value];
  const floats = useMemo(() => series.filter(hasFloats), [series]);
  const colors = useMemo(() => new Map<string, number>(), []);
  const lines = useMemo(() => linesOf(floats.slice(0, LINES_MAX), window, colors), [floats]);
  const shown = useMemo(() => shownLines(lines, { only, hide }), [lines, only, hide]);
  const isShown = ({ series }: Exemplar) => shown.some((line) => isOfLine(series, line));
  const own = useMemo(() => (shown.length < lines.length ? all.filter(isShown) : all), [shown]);
  const exemplars = useMemo(() => thinned(own), [own]);
  const drawing = useMemo(
    () => lineDrawing(shown, exemplars, { stacks, dark, exact }),
    [shown, exemplars, stacks, dark, exact],
  );
  const focused = useSignal<number | null>(null);
  return (
    <>
      <Chart {...{ panel, drawing, exemplars, window, focused }} />
      <div class="remarks">
        <Zoom panel={panel} />
        {lines.length < floats.length && (
          <strong>
            Only {count(lines.length)} of {count(floats.length)} series are drawn. Use topk() or a
            narrower selector.
          </strong>
        )}
        {series.some(hasBuckets) && (
          <button type="button" class="link" onClick={() => panel.show({ display: 'heatmap' })}>
            Show the histograms of this result as a heatmap
          </button>
        )}
        {display === 'heatmap' && (
          <strong>A heatmap needs native histograms, or series with the label le.</strong>
        )}
      </div>
      <Legend {...{ panel, lines, shown, focused }} />
      <Exemplars panel={panel} all={own} drawn={exemplars.length} />
    </>
  );
}

function lineDrawing(
  lines: Line[],
  exemplars: Exemplar[],
  { stacks, dark, exact }: { stacks: boolean; dark: boolean; exact: boolean },
): Drawing {
  const values = lines.map((line) => line.values);
  const areas = stacks ? stacked(values) : null;
  const edges = new Map(areas?.map(({ row, sign, edge }) => [sign * (row + 1), edge]));
  const beside = exemplars.map((it) => it.value);
  const steps = values[0] ?? [];
  // With fewer lines, the legend highlights the one under the pointer, which needs paths.
  const isRaster = lines.length > ROWS_SHOWN && lines.length * steps.length > SMOOTH_POINTS_MAX;
  return {
    label: `Graph of ${count(lines.length)} series`,
    layers: (isRaster ? rasterLayers : lineLayers)(lines, areas, beside, dark),
    columns: isRaster ? [steps.map(() => null)] : (areas?.map((area) => area.edge) ?? values),
    rows: lines.length,
    spanAt(row, step) {
      const value = values[row]?.[step];
      if (value == null) return null;
      const edge = edges.get(signOf(value) * (row + 1))?.[step];
      return edge == null ? [value, value] : [edge - value, edge];
    },
    heightOf: (value) => value,
    describe(row, step) {
      const value = values[row]?.[step];
      return (
        <>
          <div class="tooltip-value">
            <span class="swatch" style={{ color: lineColor(lines[row]?.color ?? 0, dark) }} />
            {value == null ? 'no value' : exact ? String(value) : readableNumber(value)}
          </div>
          <SeriesName labels={lines[row]?.labels ?? {}} />
        </>
      );
    },
  };
}

function HeatGraph({ panel, series, window, exemplars: all }: Props) {
  const exemplars = useMemo(() => thinned(all), [all]);
  const dark = isDark.value;
  const heatmap = useMemo(() => heatmapOf(series, window), [series]);
  const drawing = useMemo(() => heatDrawing(heatmap, window, dark), [heatmap, dark]);
  const used = series.filter(hasBuckets).length;
  return (
    <>
      <Chart {...{ panel, drawing, exemplars, window }} />
      <div class="remarks">
        <span class="heat-scale">
          0
          <span style={{ background: `linear-gradient(90deg, ${heatColors(dark).join()})` }} />
          {compactNumber(heatmap.max, 3)}
        </span>
        {heatmap.histograms > 1 && (
          <span>{count(heatmap.histograms)} histograms are added up.</span>
        )}
        {used < series.length && (
          <strong>{count(series.length - used)} series without buckets are not drawn.</strong>
        )}
        {heatmap.isInconsistent && (
          <strong>
            Some buckets have fewer observations than lower ones. Were histograms with different
            bounds added up?
          </strong>
        )}
        <Zoom panel={panel} />
      </div>
      <Exemplars panel={panel} all={all} drawn={exemplars.length} />
    </>
  );
}

function heatDrawing(heatmap: Heatmap, window: Window, dark: boolean): Drawing {
  const { bounds, rows } = heatmap;
  const bound = (at: number) => compactNumber(bounds[at] ?? NaN, 4);
  return {
    label: `Heatmap of ${plural(rows.length, 'bucket')}`,
    layers: heatLayers(heatmap, window, dark),
    columns: [stepTimes(window).map(() => null)],
    rows: rows.length,
    spanAt: (row) => [row + 0.5, row + 0.5],
    heightOf: (value) => heightOf(bounds, value),
    describe: (row, step) => (
      <>
        <div class="tooltip-value">{readableNumber(rows[row]?.[step] ?? 0)}</div>
        from {bound(row)} to {bound(row + 1)}
      </>
    ),
  };
}

function Zoom({ panel }: { panel: Panel }) {
  if (panel.zoomedFrom.value.length === 0) return <span>Drag in the graph to zoom in.</span>;
  return (
    <button type="button" class="link" onClick={() => panel.zoomOut()}>
      Zoom out
    </button>
  );
}

/** A list, so that trace IDs can be copied and reached without a mouse. */
function Exemplars({ panel, all, drawn }: { panel: Panel; all: Exemplar[]; drawn: number }) {
  if (!panel.options.value.exemplars) return null;
  if (all.length === 0) return <p class="more">There are no exemplars in this range.</p>;
  return (
    <details class="exemplars">
      <summary>
        {plural(all.length, 'exemplar')}
        {drawn < all.length && `, of which ${count(drawn)} are drawn`}
      </summary>
      <table>
        <caption class="unseen">The largest exemplars</caption>
        <thead>
          <tr>
            <th scope="col">Labels</th>
            <th scope="col">Series</th>
            <th scope="col" class="value">
              Largest values
            </th>
          </tr>
        </thead>
        <tbody>
          {all.slice(0, EXEMPLARS_LISTED).map(({ labels, series, value, time }) => (
            <tr>
              <td>
                <SeriesName labels={labels} />
              </td>
              <td>
                <SeriesName labels={series} />
              </td>
              <td class="value">
                {readableNumber(value)}
                <div class="at">{showInstant(time * 1000, utc.value)}</div>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </details>
  );
}
