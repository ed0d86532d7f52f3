/** Works out why the two sides of a binary operator have no series in common. */

import { seriesText, type Labels } from '../format';

/** The values of one label on both sides. A series without the label has the value "". */
export interface LabelValues {
  name: string;
  left: string[];
  right: string[];
  /** Whether some value occurs on both sides. */
  overlaps: boolean;
}

/** How the sides of a join compare. */
export interface Comparison {
  /** Label sets that both sides have. */
  matched: number;
  /** Those that prevent a match come first. */
  labels: LabelValues[];
}

/** `left` and `right` have only the labels on which the operator matches. */
export function compareSides(left: Labels[], right: Labels[]): Comparison {
  const known = new Set(left.map(seriesText));
  const matched = right.filter((labels) => known.has(seriesText(labels))).length;
  const names = new Set([...left, ...right].flatMap((labels) => Object.keys(labels)));
  const labels = [...names].sort().map((name) => {
    const valuesOf = (side: Labels[]) =>
      new Set(side.map((labels) => (Object.hasOwn(labels, name) ? (labels[name] ?? '') : '')));
    const [ofLeft, ofRight] = [valuesOf(left), valuesOf(right)];
    const overlaps = [...ofLeft].some((value) => ofRight.has(value));
    return { name, left: [...ofLeft].sort(), right: [...ofRight].sort(), overlaps };
  });
  return { matched, labels: labels.sort((a, b) => Number(a.overlaps) - Number(b.overlaps)) };
}
