/** Turns native and classic histograms into the cells of a heatmap. All series are added up. */

import type { MatrixSeries, Window } from '../api';
import { parseValue, seriesText } from '../format';
import { stepAt, stepTimes } from './lines';

/** More rows would be thinner than two pixels, so neighbors are merged. */
const ROWS_MAX = 160;

/** Rows of equal height, one for each interval between two bounds. */
export interface Heatmap {
  /** Ascending. The first and the last may be infinite. */
  bounds: number[];
  /** For each row, the count at each step. */
  rows: Float64Array[];
  max: number;
}

type Visit = (time: number, low: number, high: number, count: number) => void;

function upperBound(series: MatrixSeries): number {
  return parseValue(series.metric['le'] ?? '');
}

/** Whether a series is a native histogram, or a bucket of a classic one. */
export function hasBuckets(series: MatrixSeries): boolean {
  return (series.histograms ?? []).length > 0 || !Number.isNaN(upperBound(series));
}

/** The heatmap of those series that have buckets. */
export function heatmapOf(series: MatrixSeries[], window: Window): Heatmap {
  const visitAll = (visit: Visit) => (visitNative(series, visit), visitClassic(series, visit));
  const seen = new Set<number>();
  visitAll((_, low, high) => seen.add(low).add(high));
  const all = [...seen].sort((a, b) => a - b);
  const every = Math.ceil(all.length / ROWS_MAX);
  const bounds = all.filter((_, at) => at % every === 0 || at === all.length - 1);
  while (bounds.length < 2) bounds.push(bounds[0] ?? 0);

  const steps = stepTimes(window).length;
  const rows = bounds.slice(1).map(() => new Float64Array(steps));
  visitAll((time, low, high, count) => {
    const step = stepAt(window, time);
    const last = rowOf(bounds, high);
    const below = rowOf(bounds, low);
    const first = Math.min(last, bounds[below + 1] === low ? below + 1 : below);
    // Histograms with different bounds overlap, so a bucket may cover several rows.
    for (const row of rows.slice(first, last + 1)) {
      if (count > 0 && count < Infinity) row[step] = (row[step] ?? 0) + count / (last - first + 1);
    }
  });
  const max = rows.reduce((most, row) => row.reduce((a, b) => Math.max(a, b), most), 0);
  return { bounds, rows, max };
}

/** The row with a value, which includes its upper bound. */
function rowOf(bounds: number[], value: number): number {
  let [low, high] = [0, bounds.length - 2];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((bounds[middle + 1] ?? Infinity) < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The height of a value on an axis on which each row measures 1. */
export function heightOf(bounds: number[], value: number): number {
  const row = rowOf(bounds, value);
  const [low = 0, high = 0] = bounds.slice(row, row + 2);
  const share = (value - low) / (high - low);
  return row + (Number.isFinite(high - low) && high > low ? Math.min(1, Math.max(0, share)) : 0.5);
}

function visitNative(series: MatrixSeries[], visit: Visit): void {
  for (const [time, { buckets }] of series.flatMap((one) => one.histograms ?? [])) {
    for (const [, low, high, count] of buckets ?? []) {
      visit(time, parseValue(low), parseValue(high), parseValue(count));
    }
  }
}

/** A classic bucket includes those below it. */
function visitClassic(series: MatrixSeries[], visit: Visit): void {
  const buckets = series.filter((one) => !Number.isNaN(upperBound(one)));
  buckets.sort((a, b) => upperBound(a) - upperBound(b) || 0);
  // By histogram and time, the bound and the count of the previous bucket.
  const below = new Map<string, Map<number, [number, number]>>();
  for (const bucket of buckets) {
    const [histogram, high] = [seriesText({ ...bucket.metric, le: '' }), upperBound(bucket)];
    const known = below.get(histogram) ?? new Map<number, [number, number]>();
    below.set(histogram, known);
    for (const [time, text] of bucket.values ?? []) {
      const count = parseValue(text);
      if (Number.isNaN(count)) continue;
      const [low, before] = known.get(time) ?? [high > 0 ? 0 : -Infinity, 0];
      // `le="1"` and `le="1.0"` are the same bucket from two versions of Prometheus.
      if (low === high) continue;
      visit(time, low, high, count - before);
      known.set(time, [high, Math.max(count, before)]);
    }
  }
}
