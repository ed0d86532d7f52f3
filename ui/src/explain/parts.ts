/** Runs the parts of a query one after another, to see what each returns and costs. */

import { evaluate, outline, type Answer, type OutlinePart, type Request } from '../api';
import { labelName, parseValue, type Labels } from '../format';
import { missingData } from '../notices';
import { asApiError } from '../panels';
import { compareSides, type Sides } from './join';

/** Each part is a query, so a long expression must not flood the cluster. */
export const PARTS_MAX = 50;
/** Label sets that are compared on each side of a join. */
const SIDE_MAX = 5000;

/** What running a part has shown. */
export interface Measure {
  /** Over a range, the most at any step. Scalars have none. */
  series?: number;
  seconds?: number;
  samples?: number;
  warnings?: string[];
  error?: string;
}

/** A part, and what is known about it so far. */
export interface Part extends OutlinePart {
  measure?: Measure;
  sides?: Sides;
}

/** The measure of a whole query. */
export function measureOf({ data, stats, warnings }: Answer): Measure {
  const isList = data.resultType === 'vector' || data.resultType === 'matrix';
  return {
    series: isList ? data.result.length : undefined,
    seconds: stats?.timings?.execTotalTime,
    samples: stats?.samples?.totalQueryableSamples,
    warnings,
  };
}

/** Yields the parts again whenever more is known. `whole` is the measure of the query itself. */
export async function* explain(
  request: Request,
  whole: Measure,
  signal: AbortSignal,
): AsyncGenerator<Part[]> {
  const parts: Part[] = await outline(request.options, signal);
  const run = (expr: string, more?: Record<string, string>) =>
    evaluate({ ...request, options: { ...request.options, expr } }, signal, more);
  for (const [at, part] of parts
    .filter((it) => !it.literal)
    .slice(0, PARTS_MAX)
    .entries()) {
    if (at > 0) yield [...parts];
    part.measure = at === 0 ? whole : await measure(part, run);
  }
  yield [...parts];
  for (const [at, part] of parts.entries()) {
    const [left, right] = parts.slice(at + 1).filter((other) => other.depth === part.depth + 1);
    const { join } = part;
    // With these two operators, an empty result is not a failure to match.
    if (!join || join.op === 'or' || join.op === 'unless' || part.measure?.series !== 0) continue;
    if (!left?.measure?.series || !right?.measure?.series) continue;
    part.sides = await compare(left.query, right.query, join, run);
    yield [...parts];
  }
}

async function compare(
  left: string,
  right: string,
  { on, labels }: { on: boolean; labels: string[] },
  run: (expr: string, more?: Record<string, string>) => Promise<Answer>,
): Promise<Sides> {
  const names = `(${labels.map(labelName).join(', ')})`;
  const setsOf = (side: string) =>
    run(`group ${on ? 'by' : 'without'} ${names} (${side})`, { limit: String(SIDE_MAX) });
  const [ofLeft, ofRight] = [await setsOf(left), await setsOf(right)];
  // Only the node sees all series, and at which times each exists.
  const both = await run(`count((${left}) and ${on ? 'on' : 'ignoring'} ${names} (${right}))`);
  const sets = [labelSets(ofLeft), labelSets(ofRight)] as const;
  return {
    ...compareSides(...sets),
    joined: countIn(both),
    isCut: sets.some((side) => side.length >= SIDE_MAX),
    isIncomplete: missingData(both.warnings).length > 0,
  };
}

/** The node counts the series, so that a part with millions of them is not downloaded. */
async function measure(part: Part, run: (expr: string) => Promise<Answer>): Promise<Measure> {
  const vector = part.type === 'matrix' ? `last_over_time(${part.query})` : part.query;
  try {
    const answer = await run(part.type === 'scalar' ? part.query : `count(${vector})`);
    return { ...measureOf(answer), series: part.type === 'scalar' ? undefined : countIn(answer) };
  } catch (error) {
    if (error instanceof DOMException) throw error;
    return { error: asApiError(error).message };
  }
}

function countIn({ data }: Answer): number {
  if (data.resultType === 'vector') return parseValue(data.result[0]?.value?.[1] ?? '0');
  const points = data.resultType === 'matrix' ? (data.result[0]?.values ?? []) : [];
  return points.reduce((most, [, value]) => Math.max(most, parseValue(value)), 0);
}

function labelSets({ data }: Answer): Labels[] {
  const isList = data.resultType === 'vector' || data.resultType === 'matrix';
  return isList ? data.result.map((series) => series.metric) : [];
}
