/** Blocks over time: a lane for each resolution, and the axis above the lanes. */

import type { TargetedPointerEvent } from 'preact';
import { useState } from 'preact/hooks';
import { utc } from '../preferences';
import { formatDuration, RANGES } from '../time';
import { href } from './address';
import { plural, size } from './figures';
import { when } from './parts';

/** Labels of the axis, at most. */
const TICKS_MAX = 6;

/** A shorter span is drawn this wide, so that it can be seen. */
const SPAN_PERCENT_MIN = 0.3;

/** How far the pointer may miss a span. */
const REACH_PERCENT = 2;

/** The levels that have a colour; higher ones share the last. */
export const LEVELS = [1, 2, 3, 4];

/** A time range. */
export interface Times {
  from_ms: number;
  to_ms: number;
}

/** Blocks of one level that touch or overlap. */
export interface Span extends Times {
  resolution_ms: number;
  blocks: number;
  bytes: number;
  level: number;
}

/** `raw`, `5m` or `1h`. */
export function resolution(ms: number): string {
  return ms > 0 ? formatDuration(ms / 1000) : 'raw';
}

function percent(ms: number, times: Times): number {
  const share = (ms - times.from_ms) / (times.to_ms - times.from_ms);
  return Math.max(0, Math.min(1, share)) * 100;
}

/** Round times along the range. */
export function Axis(props: { times: Times }) {
  const { from_ms: from, to_ms: to } = props.times;
  const least = (to - from) / TICKS_MAX;
  const step = 1000 * (RANGES.find((range) => range * 1000 >= least) ?? least / 1000);
  const zone = utc.value ? 0 : new Date(to).getTimezoneOffset() * 60_000;
  const first = Math.ceil((from - zone) / step) * step + zone;
  const ticks = Array.from({ length: TICKS_MAX }, (_, index) => first + index * step);
  const [start, end] = step >= 86_400_000 ? [0, 10] : step >= 60_000 ? [5, 16] : [11, 19];
  return (
    <div class="axis faint">
      {ticks
        .filter((ms) => percent(ms, props.times) < 92)
        .map((ms) => (
          <span style={{ left: `${percent(ms, props.times)}%` }}>{when(ms).slice(start, end)}</span>
        ))}
    </div>
  );
}

interface LaneProps {
  tenant: string;
  spans: Span[];
  times: Times;
}

/** The spans of a tenant. */
export function Lanes(props: LaneProps) {
  const { spans } = props;
  return (
    <div>
      {[...new Set(spans.map((span) => span.resolution_ms))].map((ms) => (
        <Lane
          {...props}
          name={resolution(ms)}
          spans={spans.filter((span) => span.resolution_ms === ms)}
        />
      ))}
    </div>
  );
}

/**
 * A page may have thousands of spans, too many for an element each. So a level is one path, and
 * the lane is a link to the span under the pointer.
 */
function Lane(props: LaneProps & { name: string }) {
  const { tenant, spans, times } = props;
  const [pointed, setPointed] = useState<Span>();

  function point(event: TargetedPointerEvent<HTMLElement>): void {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    const x = ((event.clientX - left) / width) * 100;
    const distance = (span: Span) =>
      Math.max(0, percent(span.from_ms, times) - x, x - percent(span.to_ms, times));
    const near = spans.filter((span) => distance(span) < REACH_PERCENT);
    // Low levels are drawn on top.
    setPointed(near.sort((a, b) => distance(a) - distance(b) || a.level - b.level)[0]);
  }

  return (
    <a
      class="lane"
      data-name={props.name}
      href={pointed && href('blocks', { tenant, from_ms: pointed.from_ms, to_ms: pointed.to_ms })}
      title={pointed && describe(pointed)}
      onPointerMove={point}
      onPointerDown={point}
    >
      <svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
        {[...LEVELS].reverse().map((level) => (
          <path
            class={`level-${level}`}
            d={spans
              .filter((span) => Math.max(1, Math.min(span.level, LEVELS.length)) === level)
              .map((span) => outline(span, times))
              .join('')}
          />
        ))}
      </svg>
    </a>
  );
}

function outline(span: Span, times: Times): string {
  const left = Math.min(percent(span.from_ms, times), 100 - SPAN_PERCENT_MIN);
  const width = Math.max(percent(span.to_ms, times) - left, SPAN_PERCENT_MIN);
  return `M${left} 0h${width}v1H${left}z`;
}

function describe(span: Span): string {
  const what = `${plural(span.blocks, 'block')}, ${size(span.bytes)}, level ${span.level}`;
  return `${what}\n${when(span.from_ms)} to ${when(span.to_ms)}`;
}
