/** A chart of the stored bytes by the time of their samples. */

import type { ComponentChildren } from 'preact';
import { lineColor } from '../graph/colors';
import { isDark } from '../preferences';
import { DAY_MS, size, sum } from './figures';
import { when } from './parts';
import { Axis, type Times } from './timeline';

const COLUMNS = 60;

/** Intervals of the value axis, at most. */
const INTERVALS_MAX = 4;

/** The bytes of the blocks with one time range. */
export interface Bytes extends Times {
  bytes: number;
}

/** A named part of the stack. */
export interface Layer {
  name: string;
  ranges: Bytes[];
}

/** Cuts a time into equal columns, and spreads each block evenly over its own time. */
export function bytesPerDay(ranges: Bytes[], times: Times, columns: number): number[] {
  const step = (times.to_ms - times.from_ms) / columns;
  return Array.from({ length: columns }, (_, at) => {
    const start = times.from_ms + at * step;
    return sum(ranges, ({ from_ms: from, to_ms: to, bytes }) => {
      const overlap = Math.min(start + step, to) - Math.max(start, from);
      return overlap > 0 ? (bytes * (overlap / step) * DAY_MS) / (to - from) : 0;
    });
  });
}

/** The layers from the bottom up, and on top of them what they leave of the total. */
function stack(total: Bytes[], layers: Layer[], times: Times) {
  const parts = layers.map(({ name, ranges }, at) => ({
    name,
    color: lineColor(at, isDark.value),
    bytes: sum(ranges, (it) => it.bytes),
    daily: bytesPerDay(ranges, times, COLUMNS),
  }));
  const others = {
    name: 'others',
    color: 'var(--others)',
    bytes: sum(total, (it) => it.bytes) - sum(parts, (it) => it.bytes),
    // A layer may be newer than the total.
    daily: bytesPerDay(total, times, COLUMNS).map((all, at) =>
      Math.max(0, all - sum(parts, (it) => it.daily[at] ?? 0)),
    ),
  };
  return [...parts, others].filter((part) => part.bytes > 0);
}

/** From 0 to at least the peak. Powers of two are round in binary units. */
function byteTicks(peak: number): number[] {
  const step = 2 ** Math.ceil(Math.log2(Math.max(1, peak / INTERVALS_MAX)));
  return Array.from({ length: Math.ceil(peak / step) + 1 }, (_, at) => at * step);
}

interface Props {
  total: Bytes[];
  layers: Layer[];
  busy: boolean;
  children: ComponentChildren;
}

/** Stacked columns from the oldest block to the newest. */
export function Growth({ total, layers, busy, children }: Props) {
  if (total.length === 0) return <p class="panel nothing">No block has these series yet.</p>;
  const from = total.reduce((ms, it) => Math.min(ms, it.from_ms), Infinity);
  const to = total.reduce((ms, it) => Math.max(ms, it.to_ms), -Infinity);
  const times = { from_ms: from, to_ms: to };
  const parts = stack(total, layers, times);
  const columns = Array.from({ length: COLUMNS }, (_, at) => {
    const own = parts.map((part) => ({ ...part, daily: part.daily[at] ?? 0 }));
    const daily = sum(own, (it) => it.daily);
    const start = when(Math.round(from + (at * (to - from)) / COLUMNS));
    const lines = own.map((it) => `${it.name}: ${size(it.daily)}`).reverse();
    return { own, daily, title: [`${start}: ${size(daily)} a day`, ...lines].join('\n') };
  });
  const peak = Math.max(1, ...columns.map((it) => it.daily));
  const ticks = byteTicks(peak);
  const top = Math.max(...ticks);
  return (
    <section class="panel growth" aria-busy={busy}>
      <div class="title">
        <h2>Bytes per day of samples</h2>
        {children}
      </div>
      <div class="frame">
        {ticks.map((bytes) => (
          <div class="tick faint" style={{ bottom: `${(100 * bytes) / top}%` }}>
            <span>{size(bytes)}</span>
          </div>
        ))}
        <div class="columns" role="img" aria-label={`At most ${size(peak)} a day`}>
          {columns.map(({ own, title }) => (
            <div title={title}>
              {own.map(({ color, daily }) => (
                <div style={{ background: color, height: `${(100 * daily) / top}%` }} />
              ))}
            </div>
          ))}
        </div>
      </div>
      <Axis times={times} />
      <ul class="layers">
        {parts.map(({ name, color, bytes }) => (
          <li>
            <i style={{ background: color }} />
            {name} <span class="faint">{size(bytes)}</span>
          </li>
        ))}
      </ul>
    </section>
  );
}
