/** The ranges and ticks of the axes, where those of uPlot go wrong. Times are in seconds. */

import type { Window } from '../api';

/** The lengths by which uPlot knows a month and a year. */
const MONTH = 30 * 86_400;
const YEAR = 365 * 86_400;

/** The ends of the time axis. A window with a single step has that in its middle. */
export function timeRange({ start, end, step }: Window): { min: number; max: number } {
  const margin = end > start ? 0 : step / 2;
  return { min: start / 1000 - margin, max: end / 1000 + margin };
}

/** A date that reads as UTC. That of uPlot is an hour off when the local clock changes. */
export class UtcDate extends Date {
  override getFullYear = this.getUTCFullYear;
  override getMonth = this.getUTCMonth;
  override getDate = this.getUTCDate;
  override getHours = this.getUTCHours;
  override getMinutes = this.getUTCMinutes;
  override getSeconds = this.getUTCSeconds;
}

/** Round times of UTC that are about `distance` apart. */
export function utcTicks(min: number, max: number, distance: number): number[] {
  if (distance < MONTH) return multiples(min * 1000, max * 1000, distance * 1000).map(seconds);
  const monthOf = (time: number) => {
    const date = new Date(time * 1000);
    return 12 * (date.getUTCFullYear() - 1970) + date.getUTCMonth();
  };
  const months = Math.round(distance < YEAR ? distance / MONTH : (12 * distance) / YEAR);
  const ticks = multiples(monthOf(min), monthOf(max), months);
  return ticks.map((month) => seconds(Date.UTC(1970, month))).filter((time) => time >= min);
}

/** The same in local time. Those of uPlot drift if the clock changes on the first day. */
export function localTicks(min: number, max: number, distance: number): number[] {
  const offset = (time: number) => -60 * new Date(time * 1000).getTimezoneOffset();
  const ahead = offset(min);
  // So that an hour that occurs twice has ticks both times.
  if (distance <= 3600) return utcTicks(min + ahead, max + ahead, distance).map((at) => at - ahead);
  const ticks = utcTicks(min + ahead, max + offset(max), distance).map((onClock) => {
    const at = new UtcDate(onClock * 1000);
    return seconds(+new Date(at.getFullYear(), at.getMonth(), at.getDate(), at.getHours()));
  });
  return ticks.filter((time) => time >= min && time <= max);
}

/** The ends of a value axis, with a margin that does not cross 0. */
export function valueRange(min: number, max: number): [number, number] {
  const size = Math.max(-min, max);
  if (size === 0) return [0, 1];
  const tenth = max / 10 - min / 10;
  // Values that differ only by rounding errors count as equal.
  const margin = tenth > size * 5e-15 ? tenth : size;
  return [
    Math.max(min - margin, min < 0 ? -Number.MAX_VALUE : 0),
    Math.min(max + margin, max > 0 ? Number.MAX_VALUE : 0),
  ];
}

/** At most about `count` round values. */
export function valueTicks(min: number, max: number, count: number): number[] {
  const least = max / count - min / count;
  const power = Math.floor(Math.log10(least));
  const distances = [1, 2, 2.5, 5, 10].map((factor) => Number(`${factor}e${power}`));
  return multiples(min, max, distances.find((distance) => distance >= least) ?? NaN);
}

function multiples(min: number, max: number, of: number): number[] {
  // The margin keeps a tick at either end despite rounding errors.
  const [first, last] = [Math.ceil(min / of - 1e-9), Math.floor(max / of + 1e-9)];
  return Array.from({ length: last - first + 1 }, (_, at) => (first + at) * of);
}

function seconds(ms: number): number {
  return ms / 1000;
}
