/** The settings of uPlot for lines and heatmaps. */

import uPlot from 'uplot';
import type { Window } from '../api';
import { axisLabels, compactNumber } from '../format';
import { localTicks, timeRange, UtcDate, utcTicks, valueRange, valueTicks } from './axes';
import { heatColors, lineColor } from './colors';
import type { Heatmap } from './heatmap';
import { shortPieces, type Area, type Column, type Line } from './lines';
import { inkOf, shade, trace, type Raster } from './raster';

/** With more lines, they are drawn one pixel wide, which is many times faster. */
const THICK_LINES_MAX = 50;

/** Least distance between two labels of the time axis. The widest, a date, has about 70 pixels. */
const TIME_LABEL_PIXELS = 80;
const VALUE_LABEL_PIXELS = 36;
const BOUND_LABEL_PIXELS = 26;
const AREA_OPACITY = '77';
const HEAT_SHADES = 64;
const DOTS = { show: false, size: 4 };

/** The parts of uPlot's settings that depend on what is drawn. */
export interface Layers {
  series: uPlot.Series[];
  bands: uPlot.Band[];
  scale: uPlot.Scale;
  axis: uPlot.Axis;
  paint?(plot: uPlot): void;
}

/** The settings that all graphs share. */
export function frameOptions(
  layers: Layers,
  window: Window,
  look: { dark: boolean; utc: boolean },
): Omit<uPlot.Options, 'width' | 'height'> {
  const line = { stroke: look.dark ? '#343a46' : '#e6e3dc', width: 1 };
  const axis: uPlot.Axis = {
    stroke: look.dark ? '#a3adbd' : '#5d6470',
    font: '12px system-ui, sans-serif',
    grid: line,
    ticks: line,
  };
  const size: uPlot.Axis.Size = (_, values) =>
    24 + 7 * Math.max(2, ...(values ?? []).map((text) => text?.length ?? 0));
  const splits: uPlot.Axis.Splits = (_, __, min, max, distance) =>
    (look.utc ? utcTicks : localTicks)(min, max, distance);
  return {
    legend: { show: false },
    padding: [12, 28, 0, 0],
    tzDate: (seconds) => new (look.utc ? UtcDate : Date)(Math.round(seconds * 1000)),
    scales: { x: timeRange(window), y: layers.scale },
    focus: { alpha: 0.25 },
    series: [{}, ...layers.series],
    bands: layers.bands,
    axes: [
      { ...axis, space: TIME_LABEL_PIXELS, values: TIME_FORMATS, splits },
      { ...axis, size, ...layers.axis },
    ],
  };
}

/** Lines, or their stacked areas. The axis also covers the values `beside` them. */
export function lineLayers(
  lines: Line[],
  areas: Area[] | null,
  beside: number[],
  dark: boolean,
): Layers {
  const width = lines.length > THICK_LINES_MAX ? 1 / devicePixelRatio : 1.75;
  const styled = (line: Line | undefined, drawn: Column) => {
    const filter = (plot: uPlot) => lonePoints(drawn, plot.bbox.width);
    return { stroke: lineColor(line?.color ?? 0, dark), width, points: { ...DOTS, filter } };
  };
  const series: uPlot.Series[] =
    areas?.map(({ row, outline }) => {
      const style = styled(lines[row], outline);
      return { ...style, fill: style.stroke + AREA_OPACITY, paths: areaPaths(outline) };
    }) ?? lines.map((line) => styled(line, line.values));
  const bands = (areas ?? []).flatMap(({ sign }, at, all): uPlot.Band[] =>
    all[at - 1]?.sign === sign ? [{ series: [at + 1, at], dir: sign > 0 ? -1 : 1 }] : [],
  );
  return { series, bands, ...valueAxis(areas ? [...beside, 0] : beside) };
}

/** An area whose outline has gaps of its own. */
function areaPaths(outline: Column): uPlot.Series.PathBuilder {
  return (plot, index, first, last) => {
    const stroke = new Path2D();
    outline.forEach((value, step) => {
      if (value === null) return;
      const x = plot.valToPos(plot.data[0][step] ?? 0, 'x', true);
      stroke[outline[step - 1] == null ? 'moveTo' : 'lineTo'](x, plot.valToPos(value, 'y', true));
    });
    return { ...uPlot.paths.linear?.()(plot, index, first, last), stroke };
  };
}

/** Like `lineLayers`, but as one image without antialiasing, in which no line can stand out. */
export function rasterLayers(
  lines: Line[],
  areas: Area[] | null,
  beside: number[],
  dark: boolean,
): Layers {
  const edges = areas?.map((area) => area.outline) ?? lines.map((line) => line.values);
  const colors = (areas?.map(({ row }) => lines[row]) ?? lines).map((line) =>
    lineColor(line?.color ?? 0, dark),
  );
  const paint = (plot: uPlot): void => {
    const { ctx, bbox } = plot;
    const [width, height] = [Math.round(bbox.width), Math.round(bbox.height)];
    if (width < 1 || height < 1) return;
    const image = new ImageData(height, width);
    const { min: bottom = 0, max: top = 1 } = plot.scales['y'] ?? {};
    const columns = Array.from(plot.data[0], (time) =>
      Math.min(width - 1, Math.round(plot.valToPos(time, 'x', true) - bbox.left)),
    );
    const pixels = new Uint32Array(image.data.buffer);
    const dotRadius = Math.round(1.4 * uPlot.pxRatio);
    const raster: Raster = { pixels, height, top, bottom, columns, dotRadius };
    areas?.forEach(({ sign, edge }, at) => {
      const below = areas[at - 1];
      shade(raster, edge, below?.sign === sign ? below.edge : [], inkOf(colors[at] + AREA_OPACITY));
    });
    edges.forEach((edge, at) => trace(raster, edge, inkOf(colors[at] ?? '')));
    const canvas = new OffscreenCanvas(height, width);
    canvas.getContext('2d')?.putImageData(image, 0, 0);
    ctx.save();
    // The rows of the image are the columns of the graph.
    ctx.transform(0, 1, 1, 0, Math.round(bbox.left), Math.round(bbox.top));
    ctx.drawImage(canvas, 0, 0);
    ctx.restore();
  };
  const covered = [...beside, ...edges.flatMap(extent), ...(areas ? [0] : [])];
  return { series: [{}], bands: [], paint, ...valueAxis(covered) };
}

function extent(values: Column): [number, number] {
  let [min, max] = [Infinity, -Infinity];
  for (const value of values) {
    if (value !== null && value < min) min = value;
    if (value !== null && value > max) max = value;
  }
  return [min, max];
}

/** An axis that covers the series, and the values `beside` them. */
function valueAxis(beside: number[]): Pick<Layers, 'scale' | 'axis'> {
  const range: uPlot.Range.Function = (_, min, max) => {
    const all = [min, max, ...beside].filter(Number.isFinite);
    return all.length === 0 ? [0, 1] : valueRange(Math.min(...all), Math.max(...all));
  };
  const axis: uPlot.Axis = {
    // uPlot draws no axis unless one of these distances is wide enough.
    incrs: [Infinity],
    splits: (plot, _, min, max) =>
      valueTicks(min, max, plot.height / VALUE_LABEL_PIXELS),
    values: (_, splits) => axisLabels(splits),
  };
  return { scale: { range }, axis };
}

/** A piece of a line that is narrower than a pixel would not show, so it is drawn as a dot. */
function lonePoints(line: Column, pixels: number): number[] | null {
  const lone = shortPieces(line, line.length / pixels);
  return lone.length > 0 ? lone : null;
}

/** A heatmap on an axis on which each row measures 1. */
export function heatLayers(heatmap: Heatmap, window: Window, dark: boolean): Layers {
  const { bounds, rows } = heatmap;
  const image = heatImage(heatmap, dark);
  const axis: uPlot.Axis = {
    splits: (plot) => {
      const every = Math.ceil((rows.length * BOUND_LABEL_PIXELS) / plot.height);
      return bounds.map((_, at) => at).filter((at) => at % every === 0);
    },
    values: (_, splits) => splits.map((at) => compactNumber(bounds[at] ?? NaN, 3)),
  };
  const paint = (plot: uPlot): void => {
    const { ctx, bbox } = plot;
    // A cell is centered on its step.
    const edge = (step: number) =>
      plot.valToPos(window.start / 1000 + (step - 0.5) * window.step, 'x', true);
    ctx.imageSmoothingEnabled = false;
    ctx.drawImage(image, edge(0), bbox.top, edge(image.width) - edge(0), bbox.height);
  };
  return { series: [{}], bands: [], scale: { range: [0, rows.length] }, axis, paint };
}

/** One pixel for each cell. The shade follows the square root, so that outliers stay visible. */
function heatImage({ rows, max }: Heatmap, dark: boolean): HTMLCanvasElement {
  const image = document.createElement('canvas');
  [image.width, image.height] = [rows[0]?.length ?? 1, rows.length];
  const shades = heatShades(dark);
  const pixels = new ImageData(image.width, image.height);
  rows.forEach((row, at) => {
    row.forEach((count, step) => {
      if (count <= 0) return;
      const shade = 4 * Math.round(Math.sqrt(count / max) * (HEAT_SHADES - 1));
      const pixel = (rows.length - 1 - at) * image.width + step;
      pixels.data.set(shades.subarray(shade, shade + 4), 4 * pixel);
    });
  });
  image.getContext('2d')?.putImageData(pixels, 0, 0);
  return image;
}

function heatShades(dark: boolean): Uint8ClampedArray {
  const context = document.createElement('canvas').getContext('2d');
  if (context === null) return new Uint8ClampedArray();
  const gradient = context.createLinearGradient(0, 0, HEAT_SHADES, 0);
  heatColors(dark).forEach((color, at, all) => gradient.addColorStop(at / (all.length - 1), color));
  context.fillStyle = gradient;
  context.fillRect(0, 0, HEAT_SHADES, 1);
  return context.getImageData(0, 0, HEAT_SHADES, 1).data;
}

/** Draws a diamond at each time and height. */
export function paintExemplars(plot: uPlot, points: [number, number][], dark: boolean): void {
  const { ctx } = plot;
  const size = 4.5 * uPlot.pxRatio;
  [ctx.fillStyle, ctx.strokeStyle] = dark ? ['#5fe3e0', '#14171c'] : ['#0b7f86', '#ffffff'];
  ctx.lineWidth = uPlot.pxRatio;
  for (const [time, height] of points) {
    const [x, y] = [plot.valToPos(time, 'x', true), plot.valToPos(height, 'y', true)];
    ctx.beginPath();
    ctx.moveTo(x, y - size);
    ctx.lineTo(x + size, y);
    ctx.lineTo(x, y + size);
    ctx.lineTo(x - size, y);
    ctx.closePath();
    ctx.fill();
    ctx.stroke();
  }
}

/** Times in 24 hours: from a distance of ticks (seconds) on, what each and a new day show. */
const TIME_FORMATS: uPlot.Axis.Values = [
  [86_400 * 365, '{YYYY}', null, null, null, null, null, null, 1],
  [86_400 * 28, '{YYYY}-{MM}', null, null, null, null, null, null, 1],
  [86_400, '{MM}-{DD}', '\n{YYYY}', null, null, null, null, null, 1],
  [60, '{HH}:{mm}', '\n{YYYY}-{MM}-{DD}', null, '\n{MM}-{DD}', null, null, null, 1],
  [1, '{HH}:{mm}:{ss}', '\n{YYYY}-{MM}-{DD}', null, '\n{MM}-{DD}', null, null, null, 1],
  [0.001, ':{ss}.{fff}', '\n{HH}:{mm}', null, null, null, '\n{HH}:{mm}', null, 1],
];
