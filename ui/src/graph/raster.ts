/** Draws lines and areas pixel by pixel, which for large graphs is much faster than paths. */

import type { Column } from './lines';

/** An image with its pixels column by column, so that those of a steep line are adjacent. */
export interface Raster {
  pixels: Uint32Array;
  height: number;
  /** The values at the upper and the lower edge. */
  top: number;
  bottom: number;
  /** The column of each step. */
  columns: number[];
  /** The pixels of a dot on each side of its center. */
  dotRadius: number;
}

/** The pixel of a color such as `#2f6fb7`, or `#2f6fb777` with its opacity. */
export function inkOf(color: string): number {
  const channels = [1, 3, 5, 7].map((at) => parseInt(color.slice(at, at + 2) || 'ff', 16));
  return new Uint32Array(Uint8Array.from(channels).buffer)[0] ?? 0;
}

/** Draws a line that is one pixel wide. A piece that is at most a pixel long also gets a dot. */
export function trace(raster: Raster, values: Column, ink: number): void {
  const { columns, top, dotRadius } = raster;
  const scale = raster.height / (top - raster.bottom);
  let start = -1;
  for (let step = 0; step < values.length; step += 1) {
    const value = values[step];
    if (value == null) continue;
    const x = columns[step] ?? 0;
    const y = (top - value) * scale;
    if (start < 0) start = x;
    const next = step + 1 < values.length ? values[step + 1] : null;
    if (next == null) {
      for (let at = -dotRadius; x - start <= 1 && at <= dotRadius; at += 1) {
        fillColumn(raster, x + at, y - dotRadius, y + dotRadius, ink);
      }
      start = -1;
      continue;
    }
    const rise = (value - next) * scale;
    // The last column of a flat piece stays empty, so that a short gap shows.
    const length = (columns[step + 1] ?? 0) - x || Number((y | 0) !== ((y + rise) | 0));
    for (let at = 0; at < length; at += 1) {
      fillColumn(raster, x + at, y + (rise * at) / length, y + (rise * (at + 1)) / length, ink);
    }
  }
}

/** Fills the area between `edge` and `base`, which is 0 where it has no value. */
export function shade(raster: Raster, edge: Column, base: Column, ink: number): void {
  const { columns, top } = raster;
  const scale = raster.height / (top - raster.bottom);
  const yAt = (values: Column, step: number, part: number) =>
    (top - (values[step] ?? 0) * (1 - part) - (values[step + 1] ?? 0) * part) * scale;
  for (let step = 0; step + 1 < edge.length; step += 1) {
    if (edge[step] == null || edge[step + 1] == null) continue;
    const x = columns[step] ?? 0;
    const length = (columns[step + 1] ?? 0) - x;
    for (let at = 0; at < length; at += 1) {
      fillColumn(raster, x + at, yAt(edge, step, at / length), yAt(base, step, at / length), ink);
    }
  }
}

function fillColumn(raster: Raster, x: number, from: number, to: number, ink: number): void {
  const { pixels, height } = raster;
  const first = Math.max(0, Math.min(from, to, height - 1)) | 0;
  const last = Math.min(height - 1, Math.max(from, to)) | 0;
  // A typed array ignores the columns that lie outside of it.
  for (let y = first; y <= last; y += 1) pixels[x * height + y] = ink;
}
