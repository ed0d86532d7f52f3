/** A chart of the stored bytes by the time of their samples. */

import { size, sum } from './figures';
import { when } from './parts';

const COLUMNS = 60;
const DAY_MS = 86_400_000;

/** The bytes of the blocks with one time range. */
export interface BlockRange {
  from_ms: number;
  to_ms: number;
  resolution_ms: number;
  uncompacted: boolean;
  bytes: number;
}

const LAYERS: { name: string; tone: string; has(range: BlockRange): boolean }[] = [
  { name: 'raw', tone: 'level-3', has: (it) => it.resolution_ms === 0 && !it.uncompacted },
  { name: 'downsampled', tone: 'level-2', has: (it) => it.resolution_ms > 0 },
  { name: 'not compacted', tone: 'level-1', has: (it) => it.uncompacted },
];

/** Spreads each block evenly over its time. */
function bytesWithin(range: BlockRange, fromMs: number, toMs: number): number {
  const overlap = Math.min(toMs, range.to_ms) - Math.max(fromMs, range.from_ms);
  return overlap > 0 ? (range.bytes * overlap) / (range.to_ms - range.from_ms) : 0;
}

/** Stacked columns from the oldest block to the newest. */
export function Growth({ ranges }: { ranges: BlockRange[] }) {
  if (ranges.length === 0) return <p class="panel nothing">No block has these series yet.</p>;
  const from = ranges.reduce((ms, it) => Math.min(ms, it.from_ms), Infinity);
  const to = ranges.reduce((ms, it) => Math.max(ms, it.to_ms), -Infinity);
  const step = (to - from) / COLUMNS;
  const columns = Array.from({ length: COLUMNS }, (_, at) => {
    const start = from + at * step;
    const parts = LAYERS.map(({ has, tone }) => {
      const bytes = sum(ranges.filter(has), (it) => bytesWithin(it, start, start + step));
      return { tone, daily: (bytes * DAY_MS) / step };
    });
    return { start, parts, daily: sum(parts, (it) => it.daily) };
  });
  const peak = Math.max(...columns.map((it) => it.daily));
  return (
    <section class="panel growth">
      <h2>Bytes per day of samples</h2>
      <div class="ends faint">
        <span>{size(peak)}</span>
        <span>
          {LAYERS.map(({ name, tone }) => (
            <span class={tone}> ■ {name}</span>
          ))}
        </span>
      </div>
      <div class="columns" role="img" aria-label={`At most ${size(peak)} a day`}>
        {columns.map(({ start, parts, daily }) => (
          <div title={`${when(Math.round(start))}: ${size(daily)} a day`}>
            {parts.map((part) => (
              <div class={part.tone} style={{ height: `${(100 * part.daily) / peak}%` }} />
            ))}
          </div>
        ))}
      </div>
      <div class="ends faint">
        <span>{when(from)}</span>
        <span>{when(to)}</span>
      </div>
    </section>
  );
}
