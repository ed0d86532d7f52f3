/** Turns the series of a range query into the columns of a line graph. */

import type { MatrixSeries, Window } from '../api';
import { parseValue, seriesText, type Labels } from '../format';

/** A node returns at most 11,000 steps. */
const COLUMNS_MAX = 11_001;

/** A value for each step; `null` is a gap. */
export type Column = (number | null)[];

/** One series of floats. */
export interface Line {
  /** Stands for the labels in the URL. */
  id: string;
  /** The position in the result, which decides the color. */
  index: number;
  labels: Labels;
  /** NaN and the infinities cannot be drawn, and are gaps. */
  values: Column;
  min: number;
  max: number;
  last: number;
}

/** The time of each step, in seconds. */
export function stepTimes(window: Window): number[] {
  const steps = Math.floor((window.end - window.start) / 1000 / window.step + 1e-6);
  const length = Math.min(COLUMNS_MAX, steps + 1);
  return Array.from({ length }, (_, index) => window.start / 1000 + index * window.step);
}

/** The step that is nearest to a time in seconds. */
export function stepAt(window: Window, time: number): number {
  return Math.round((time - window.start / 1000) / window.step);
}

/** The lines of these series. */
export function linesOf(series: MatrixSeries[], window: Window): Line[] {
  const count = stepTimes(window).length;
  return series.map(({ metric, values: points }, index) => {
    const values: Column = new Array(count).fill(null);
    let [min, max, last] = [NaN, NaN, NaN];
    for (const point of points ?? []) {
      last = parseValue(point[1]);
      if (Number.isNaN(last)) continue;
      if (!(min <= last)) min = last;
      if (!(max >= last)) max = last;
      const step = stepAt(window, point[0]);
      if (step >= 0 && step < count && Number.isFinite(last)) values[step] = last;
    }
    return { id: idOf(metric), index, labels: metric, values, min, max, last };
  });
}

/** FNV-1a. */
function idOf(labels: Labels): string {
  let hash = 0x811c9dc5;
  for (const letter of seriesText(labels)) {
    hash = Math.imul(hash ^ letter.charCodeAt(0), 0x01000193);
  }
  return (hash >>> 0).toString(36);
}

/** Each line on top of those before it. A gap counts as 0, unless all lines have one. */
export function stacked(lines: Column[]): Column[] {
  let below: Column = (lines[0] ?? []).map((_, step) =>
    lines.some((line) => line[step] !== null) ? 0 : null,
  );
  return lines.map((line) => {
    below = below.map((sum, step) => (sum === null ? null : sum + (line[step] ?? 0)));
    return below;
  });
}
