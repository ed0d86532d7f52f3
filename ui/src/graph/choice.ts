/** Which lines a graph draws, and how a click in the legend changes that. */

import type { PanelOptions } from '../url';

type Choice = Pick<PanelOptions, 'only' | 'hide'>;
type Named = { id: string };

/** The lines that the legend has not hidden. */
export function shownLines<T extends Named>(lines: T[], choice: Choice): T[] {
  const only = lines.filter((line) => choice.only.includes(line.id));
  return only.length > 0 ? only : lines.filter((line) => !choice.hide.includes(line.id));
}

/** Shows only this line, or all lines if it is the only one already. */
export function isolated(lines: Named[], choice: Choice, id: string): Choice {
  const shown = shownLines(lines, choice);
  return { only: shown.length === 1 && shown[0]?.id === id ? [] : [id], hide: [] };
}

/** Hides this line, or shows it again. */
export function toggled(lines: Named[], choice: Choice, id: string): Choice {
  const shown = new Set(shownLines(lines, choice).map((line) => line.id));
  if (!shown.delete(id)) shown.add(id);
  if (choice.only.length > 0) return { only: [...shown], hide: [] };
  return { only: [], hide: lines.map((line) => line.id).filter((it) => !shown.has(it)) };
}
