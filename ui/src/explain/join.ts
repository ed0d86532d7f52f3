/** Works out why the two sides of a binary operator have no series in common. */

import { labelName, seriesText, type Labels } from '../format';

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

/** All that is known about the sides of an empty join. */
export interface Sides extends Comparison {
  /** Series on the left that have a partner at the same time. */
  joined: number;
  /** Whether only some label sets of a side were compared. */
  isCut: boolean;
  isIncomplete: boolean;
}

/** Why a join is empty, and whether a table of the labels helps. */
export function reasonOf(sides: Sides): { text: string; showsLabels: boolean } {
  if (sides.joined > 0) {
    const text = 'The labels match, so the values or their types are why nothing remains.';
    return { text, showsLabels: false };
  }
  if (sides.isIncomplete) {
    return { text: 'No series match, but that may be because data is missing.', showsLabels: true };
  }
  if (sides.matched > 0) {
    return { text: 'The series that match never exist at the same time.', showsLabels: false };
  }
  if (sides.isCut) {
    const text = 'No series match. A side has too many to compare, so the table covers only some.';
    return { text, showsLabels: true };
  }
  const culprits = sides.labels.filter((it) => !it.overlaps).map((it) => labelName(it.name));
  const cause =
    culprits.length === 0
      ? 'The sides have values in common for each label, but never for all labels at once.'
      : `The sides have no value in common for ${culprits.join(' and for ')}.`;
  const advice = 'Choose other labels with on() or ignoring(), or aggregate one side.';
  return { text: `${cause} ${advice}`, showsLabels: true };
}
