/** Turns the series of a range query into the columns of a line graph. */

import type { MatrixSeries, Window } from '../api';
import { seriesText, type Labels } from '../format';
import { eachPoint } from '../json';

/** A node returns at most 11,000 steps. */
const COLUMNS_MAX = 11_001;
const COLORS_KEPT = 10_000;

/** A value for each step; `null` is a gap. */
export type Column = (number | null)[];

/** One series of floats. */
export interface Line {
  /** Stands for the labels in the URL. */
  id: string;
  /** The number of its color. */
  color: number;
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

/** The lines of these series. `colors` lets a series keep its color from one result to the next. */
export function linesOf(
  series: MatrixSeries[],
  window: Window,
  colors: Map<string, number>,
): Line[] {
  if (colors.size > COLORS_KEPT) colors.clear();
  const count = stepTimes(window).length;
  return series.map((one) => {
    const id = idOf(one.metric);
    const color = colors.get(id) ?? colors.size;
    colors.set(id, color);
    return { id, color, labels: one.metric, ...readFloats(one, window, count) };
  });
}

function readFloats(series: MatrixSeries, window: Window, count: number) {
  // An array that never held `null` stores its numbers in place, which spares the collector.
  const values: Column = new Array(count).fill(NaN);
  const figures = { min: NaN, max: NaN, last: NaN };
  eachPoint(series, (time, value) => {
    figures.last = value;
    if (Number.isNaN(value)) return;
    if (!(figures.min <= value)) figures.min = value;
    if (!(figures.max >= value)) figures.max = value;
    const step = stepAt(window, time);
    if (step >= 0 && step < count) values[step] = value;
  });
  for (let step = 0; step < count; step += 1) {
    if (!Number.isFinite(values[step])) values[step] = null;
  }
  return { values, ...figures };
}

/** The first step of each piece between gaps whose ends are at most `steps` apart. */
export function shortPieces(values: Column, steps: number): number[] {
  const found: number[] = [];
  for (let start = 0, at = 0; at <= values.length; at += 1) {
    if (at < values.length && values[at] !== null) continue;
    if (at > start && at - 1 - start <= steps) found.push(start);
    start = at + 1;
  }
  return found;
}

/** FNV-1a. */
function idOf(labels: Labels): string {
  let hash = 0x811c9dc5;
  for (const letter of seriesText(labels)) {
    hash = Math.imul(hash ^ letter.charCodeAt(0), 0x01000193);
  }
  return (hash >>> 0).toString(36);
}

/** The part of a line with one sign, on top of the earlier lines' parts with that sign. */
export interface Area {
  /** The position of the line. */
  row: number;
  sign: 1 | -1;
  edge: Column;
  /** The edge, with gaps where the line has no value of this sign. */
  outline: Column;
}

/** Positive values are stacked upwards, and negative ones downwards. A gap counts as 0. */
export function stacked(lines: Column[]): Area[] {
  const base = (lines[0] ?? []).map((_, step) =>
    lines.some((it) => it[step] !== null) ? 0 : null,
  );
  return ([1, -1] as const).flatMap((sign) => {
    const has = (value: number | null | undefined): value is number =>
      value != null && signOf(value) === sign;
    let edge: Column = base;
    return lines.flatMap((line, row) => {
      if (!line.some(has)) return [];
      edge = edge.map((sum, step) => (sum !== null && has(line[step]) ? sum + line[step] : sum));
      const outline = line.every(has) ? edge : edge.map((y, step) => (has(line[step]) ? y : null));
      return [{ row, sign, edge, outline }];
    });
  });
}

/** The stack to which a value belongs. */
export function signOf(value: number): 1 | -1 {
  return value < 0 ? -1 : 1;
}

/** Whether an exemplar's series has the labels of a line, apart from those that it lacks. */
export function isOfLine(series: Labels, line: Line): boolean {
  const own = Object.entries(line.labels).filter(([name]) => Object.hasOwn(series, name));
  return own.every(([name, value]) => series[name] === value);
}
