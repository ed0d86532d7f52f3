/** A graph with its tooltip. The mouse or the arrow keys point, and dragging zooms. */

import { useSignal, type Signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import type { Exemplar, Window } from '../api';
import { readableNumber } from '../format';
import type { Panel } from '../panels';
import { isDark, utc } from '../preferences';
import { SeriesName } from '../series';
import { showInstant } from '../time';
import { stepTimes, type Column } from './lines';
import { frameOptions, paintExemplars, type Layers } from './plot';

const HEIGHT = 380;
/** Within this distance, the pointer picks an exemplar instead of a line. */
const EXEMPLAR_PIXELS = 8;

/** What a chart shows. A row is a line, or a row of a heatmap. */
export interface Drawing {
  label: string;
  layers: Layers;
  /** One for each of the layers' series. */
  columns: Column[];
  rows: number;
  /** The heights of a point's base and of the point, which differ in a stack; `null` for a gap. */
  spanAt(row: number, step: number): [number, number] | null;
  /** The height of an exemplar. */
  heightOf(value: number): number;
  describe(row: number, step: number): ComponentChildren;
}

type Pointed = { row: number; step: number } | Exemplar;

interface Props {
  panel: Panel;
  drawing: Drawing;
  exemplars: Exemplar[];
  window: Window;
  /** The row that stands out, because the legend points at it. */
  focused?: Signal<number | null>;
}

/** A graph over time. */
export function Chart(props: Props) {
  const { drawing, exemplars, window } = props;
  const frame = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const pointed = useSignal<Pointed | null>(null);
  useLayoutEffect(() => {
    if (frame.current === null) return undefined;
    const drawn = draw(frame.current, props, pointed);
    plot.current = drawn.plot;
    return drawn.remove;
  }, [drawing, exemplars, utc.value]);
  useEffect(
    () =>
      props.focused?.subscribe((row) => {
        plot.current?.setSeries(row === null ? null : row + 1, { focus: true });
      }),
    [],
  );
  const hold = (event: MouseEvent) => {
    props.panel.isDragged = event.button === 0;
    addEventListener('mouseup', () => (props.panel.isDragged = false), {
      capture: true,
      once: true,
    });
  };
  const onKey = (event: KeyboardEvent) => {
    const next = moved(pointed.peek(), event, drawing, stepTimes(window).length);
    if (next === undefined) return;
    event.preventDefault();
    pointed.value = next;
  };
  return (
    <div
      class="chart"
      role="application"
      aria-label={`${drawing.label}. The arrow keys read its values.`}
      tabIndex={0}
      onKeyDown={onKey}
      onMouseDown={hold}
      onBlur={() => (pointed.value = null)}
    >
      <div ref={frame} />
      <div aria-live="polite">
        <Tooltip pointed={pointed} plot={plot} drawing={drawing} />
      </div>
    </div>
  );
}

function draw(
  frame: HTMLElement,
  { panel, drawing, exemplars, window }: Props,
  pointed: Signal<Pointed | null>,
): { plot: uPlot; remove(): void } {
  const dark = isDark.peek();
  const points = exemplars.map((it): [number, number] => [it.time, drawing.heightOf(it.value)]);
  const paint = (plot: uPlot) => {
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    drawing.layers.paint?.(plot);
    paintExemplars(plot, points, dark);
    ctx.restore();
  };
  const zoom = (plot: uPlot) => {
    const { left, width } = plot.select;
    plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
    const at = (pixels: number) => plot.posToVal(pixels, 'x') * 1000;
    if (width >= 4) panel.zoom(at(left), at(left + width));
  };
  const options: uPlot.Options = {
    ...frameOptions(drawing.layers, window, { dark, utc: utc.peek() }),
    width: frame.clientWidth,
    height: HEIGHT,
    cursor: {
      y: false,
      drag: { x: true, y: false, setScale: false },
      points: { show: false },
      bind: { dblclick: () => () => (panel.zoomOut(), null) },
    },
    hooks: {
      draw: [paint],
      setCursor: [(plot) => (pointed.value = nearest(plot, drawing, exemplars))],
      setSelect: [zoom],
    },
  };
  const plot = new uPlot(options, [stepTimes(window), ...drawing.columns], frame);
  const observer = new ResizeObserver(() => {
    if (frame.clientWidth > 0 && frame.clientWidth !== plot.width) {
      plot.setSize({ width: frame.clientWidth, height: HEIGHT });
      pointed.value = null;
    }
  });
  observer.observe(frame);
  return { plot, remove: () => (observer.disconnect(), plot.destroy()) };
}

function nearest(plot: uPlot, drawing: Drawing, exemplars: Exemplar[]): Pointed | null {
  const { idx: step, left = -1, top = -1 } = plot.cursor;
  if (step == null || top < 0) return null;
  let best: Pointed | null = null;
  let least = EXEMPLAR_PIXELS;
  for (const exemplar of exemplars) {
    const y = plot.valToPos(drawing.heightOf(exemplar.value), 'y');
    const distance = Math.hypot(plot.valToPos(exemplar.time, 'x') - left, y - top);
    if (distance < least) [best, least] = [exemplar, distance];
  }
  if (best !== null) return best;
  const height = plot.posToVal(top, 'y');
  least = Infinity;
  for (let row = 0; row < drawing.rows; row += 1) {
    const ends = drawing.spanAt(row, step) ?? [];
    const distance = Math.max(0, Math.min(...ends) - height, height - Math.max(...ends));
    if (distance < least) [best, least] = [{ row, step }, distance];
  }
  return best;
}

/** Where a key moves the pointer; `undefined` for other keys. */
function moved(
  from: Pointed | null,
  event: KeyboardEvent,
  drawing: Drawing,
  steps: number,
): Pointed | null | undefined {
  if (event.key === 'Escape') return null;
  const far = event.shiftKey ? 10 : 1;
  const moves: Record<string, [number, number]> = {
    ArrowLeft: [0, -far],
    ArrowRight: [0, far],
    ArrowUp: [far, 0],
    ArrowDown: [-far, 0],
    Home: [0, -steps],
    End: [0, steps],
  };
  const move = event.altKey ? undefined : moves[event.key];
  if (move === undefined) return undefined;
  if (from === null || !('row' in from)) return { row: 0, step: steps - 1 };
  const within = (value: number, length: number) => Math.max(0, Math.min(length - 1, value));
  return {
    row: within(from.row + move[0], drawing.rows),
    step: within(from.step + move[1], steps),
  };
}

function Tooltip(props: {
  pointed: Signal<Pointed | null>;
  plot: { current: uPlot | null };
  drawing: Drawing;
}) {
  const { drawing } = props;
  const [pointed, plot] = [props.pointed.value, props.plot.current];
  if (pointed === null || plot === null) return null;
  const isPoint = 'row' in pointed;
  const time = isPoint ? (plot.data[0][pointed.step] ?? 0) : pointed.time;
  const height = isPoint
    ? (drawing.spanAt(pointed.row, pointed.step)?.[1] ?? null)
    : drawing.heightOf(pointed.value);
  const left = plot.over.offsetLeft + plot.valToPos(time, 'x');
  const top = plot.over.offsetTop + (height === null ? HEIGHT / 2 : plot.valToPos(height, 'y'));
  const side = left > plot.width / 2 ? { right: plot.width - left + 14 } : { left: left + 14 };
  const level = top > HEIGHT / 2 ? { bottom: HEIGHT - top } : { top };
  const pixels = Object.entries({ ...side, ...level }).map(([name, at]) => `${name}:${at}px`);
  return (
    <>
      {height !== null && <div class="marker" style={`left:${left}px;top:${top}px`} />}
      <div class="tooltip" style={pixels.join(';')}>
        <div class="tooltip-time">{showInstant(time * 1000, utc.value)}</div>
        {isPoint ? (
          drawing.describe(pointed.row, pointed.step)
        ) : (
          <>
            <div class="tooltip-value">Exemplar {readableNumber(pointed.value)}</div>
            <SeriesName labels={pointed.labels} />
            <div class="faint">of</div>
            <SeriesName labels={pointed.series} />
          </>
        )}
      </div>
    </>
  );
}
