/** Turns native and classic histograms into the cells of a heatmap. All series are added up. */

import type { MatrixSeries, Window } from '../api';
import { parseValue, seriesText } from '../format';
import { stepAt, stepTimes } from './lines';

/** More rows would be thinner than two pixels, so neighbors are merged. */
const ROWS_MAX = 160;
/** Sums of rates may differ by this share without being inconsistent. */
const ROUNDING = 1e-9;

/** Rows of equal height, one for each interval between two bounds. */
export interface Heatmap {
  /** Ascending. The first and the last may be infinite. */
  bounds: number[];
  /** For each row, the count at each step. */
  rows: Float64Array[];
  max: number;
  /** How many were added up. */
  histograms: number;
  /** Whether a classic bucket has fewer observations than one below it. */
  isInconsistent: boolean;
}

/** By time and upper bound, the count of a classic histogram. */
type Classic = Map<number, Map<number, number>>;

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
  const classic = classicHistograms(series);
  const visitAll = (visit: Visit) => {
    visitNative(series, visit);
    return visitClassic(classic, visit);
  };
  const seen = new Set<number>();
  const isInconsistent = visitAll((_, low, high) => seen.add(low).add(high));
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
  const histograms = classic.length + series.filter((one) => one.histograms?.length).length;
  return { bounds, rows, max, histograms, isInconsistent };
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

function classicHistograms(series: MatrixSeries[]): Classic[] {
  const histograms = new Map<string, Classic>();
  for (const bucket of series.filter((one) => !Number.isNaN(upperBound(one)))) {
    const [name, high] = [seriesText({ ...bucket.metric, le: '' }), upperBound(bucket)];
    const histogram: Classic = histograms.get(name) ?? new Map();
    histograms.set(name, histogram);
    for (const [time, text] of bucket.values ?? []) {
      const [counts, count] = [histogram.get(time) ?? new Map<number, number>(), parseValue(text)];
      histogram.set(time, counts);
      // Prometheus 2 writes le="1" and Prometheus 3 le="1.0". histogram_quantile adds them up too.
      if (!Number.isNaN(count)) counts.set(high, (counts.get(high) ?? 0) + count);
    }
  }
  return [...histograms.values()];
}

/** A classic bucket includes those below it. Returns whether one has fewer observations. */
function visitClassic(histograms: Classic[], visit: Visit): boolean {
  let falls = false;
  for (const [time, counts] of histograms.flatMap((histogram) => [...histogram])) {
    let [low, before] = [NaN, 0];
    for (const [high, count] of [...counts].sort(([a], [b]) => a - b)) {
      if (Number.isNaN(low)) low = high > 0 ? 0 : -Infinity;
      visit(time, low, high, count - before);
      falls ||= count < before * (1 - ROUNDING);
      [low, before] = [high, Math.max(count, before)];
    }
  }
  return falls;
}
