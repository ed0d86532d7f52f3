/** An answer as a table: series and values, whatever type the answer has. */

import { useSignal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useMemo } from 'preact/hooks';
import type { Data, Histogram, MatrixSeries, Point, VectorSeries } from './api';
import { bucketText, parseValue, readableNumber, seriesText } from './format';
import { nextOrder, ordered } from './order';
import type { Panel } from './panels';
import { utc } from './preferences';
import { SeriesName } from './series';
import { showInstant } from './time';
import { Meter } from './views/parts';

/** Rows that are shown before anybody asks for more: more would make the page slow. */
const ROWS_SHOWN = 500;

/** Samples of one series that are shown, the newest ones. */
const SAMPLES_SHOWN = 200;

/** Writes a number of the API. */
type Show = (value: string) => string;

/** The table of any answer. */
export function ResultTable(props: { panel: Panel; expr: string; data: Data }) {
  const { panel, expr } = props;
  const { exact, order } = panel.options.value;
  const data = useMemo(() => ordered(props.data, expr, order), [props.data, expr, order]);
  const show: Show = (value) =>
    exact || data.resultType === 'string' ? value : readableNumber(parseValue(value));
  switch (data.resultType) {
    case 'vector':
      return <Series panel={panel} series={data.result} value={(one) => vectorValue(one, show)} />;
    case 'matrix':
      return <Series panel={panel} series={data.result} value={(one) => matrixValue(one, show)} />;
    default:
      return (
        <Table caption={data.resultType}>
          <tr>
            <td>{data.resultType}</td>
            <td class="value">{show(data.result[1])}</td>
          </tr>
        </Table>
      );
  }
}

interface SeriesProps<T> {
  panel: Panel;
  series: T[];
  value(series: T): ComponentChildren;
}

function Series<T extends VectorSeries | MatrixSeries>(props: SeriesProps<T>) {
  const all = useSignal(false);
  const { panel, series, value } = props;
  if (series.length === 0)
    return <p class="nothing">No series match this expression at this time.</p>;
  const shown = all.value ? series : series.slice(0, ROWS_SHOWN);
  return (
    <>
      <Table caption="Series and their values" panel={panel}>
        {shown.map((one) => (
          <tr key={seriesText(one.metric)}>
            <td>
              <SeriesName labels={one.metric} />
            </td>
            <td class="value">{value(one)}</td>
          </tr>
        ))}
      </Table>
      {shown.length < series.length && (
        <p class="more">
          {shown.length} of {series.length} series are shown.{' '}
          <button type="button" class="link" onClick={() => (all.value = true)}>
            Show all
          </button>
        </p>
      )}
    </>
  );
}

/** With a `panel`, the headings sort the rows. */
function Table(props: { caption: string; panel?: Panel; children: ComponentChildren }) {
  return (
    <div class="table-frame">
      <table>
        <caption class="unseen">{props.caption}</caption>
        <thead>
          <tr>
            <Heading panel={props.panel} column="series" text="Series" />
            <Heading panel={props.panel} column="value" text="Value" />
          </tr>
        </thead>
        <tbody>{props.children}</tbody>
      </table>
    </div>
  );
}

function Heading(props: { panel?: Panel; column: 'series' | 'value'; text: string }) {
  const { panel, column, text } = props;
  const order = panel?.options.value.order ?? '';
  const direction = order.startsWith('-') ? 'descending' : 'ascending';
  return (
    <th
      scope="col"
      class={column === 'value' ? 'value' : ''}
      aria-sort={order.endsWith(column) ? direction : undefined}
    >
      {panel ? (
        <button
          type="button"
          class="quiet sort"
          onClick={() => panel.show({ order: nextOrder(order, column) })}
        >
          {text}
        </button>
      ) : (
        text
      )}
    </th>
  );
}

function vectorValue(series: VectorSeries, show: Show): ComponentChildren {
  if (series.value) return <span title={series.value[1]}>{show(series.value[1])}</span>;
  return series.histogram ? histogram(series.histogram[1], show) : '';
}

function matrixValue(series: MatrixSeries, show: Show): ComponentChildren {
  const points: [number, ComponentChildren][] = [
    ...(series.values ?? []).map(([time, value]: Point): [number, string] => [time, show(value)]),
    ...(series.histograms ?? []).map(([time, h]): [number, ComponentChildren] => [
      time,
      histogram(h, show),
    ]),
  ];
  points.sort(([a], [b]) => a - b);
  const shown = points.slice(-SAMPLES_SHOWN);
  return (
    <>
      {shown.length < points.length && (
        <div class="at">
          newest {shown.length} of {points.length} samples
        </div>
      )}
      {shown.map(([time, value]) => (
        <div key={time}>
          {value} <span class="at">@ {showInstant(time * 1000, utc.value)}</span>
        </div>
      ))}
    </>
  );
}

function histogram({ count, sum, buckets = [] }: Histogram, show: Show): ComponentChildren {
  const most = buckets.reduce((max, bucket) => Math.max(max, parseValue(bucket[3])), 0);
  return (
    <details class="histogram">
      <summary>
        count {show(count)}, sum {show(sum)}
      </summary>
      {buckets.map((bucket) => (
        <div key={bucket[1]} class="bucket">
          <span class="at">{bucketText(bucket, show)}</span>
          <Meter share={parseValue(bucket[3]) / most} />
          <span>{show(bucket[3])}</span>
        </div>
      ))}
    </details>
  );
}
