/** The Explain tab: the query as a tree, why a join is empty, and what each node had to do. */

import { useEffect, useState } from 'preact/hooks';
import type { ApiError, Cost, Stats } from '../api';
import { labelName, loadTime } from '../format';
import { missingData, Notice } from '../notices';
import { addPanel, asApiError, type Finished } from '../panels';
import { count, plural, size } from '../views/figures';
import { Grid, Meter } from '../views/parts';
import { reasonOf, type LabelValues, type Sides } from './join';
import { explain, measureOf, PARTS_MAX, type Part } from './parts';

const VALUES_SHOWN = 5;

interface Progress {
  parts: Part[];
  isDone: boolean;
  error?: ApiError;
}

/** A failed query is explained too, because its parts show where it fails. */
export function Explain({ outcome }: { outcome: Finished }) {
  const [{ parts, isDone, error }, setProgress] = useState<Progress>({ parts: [], isDone: false });
  const isAnswer = outcome.kind === 'answer';
  useEffect(() => {
    const running = new AbortController();
    const whole = isAnswer ? measureOf(outcome.answer) : { error: 'failed' };
    const report = (more: Partial<Progress>) => {
      if (!running.signal.aborted) setProgress((before) => ({ ...before, ...more }));
    };
    const follow = async () => {
      report({ parts: [], isDone: false, error: undefined });
      for await (const parts of explain(outcome.request, whole, running.signal)) report({ parts });
    };
    follow().then(
      () => report({ isDone: true }),
      (error: unknown) => report({ isDone: true, error: asApiError(error) }),
    );
    return () => running.abort();
  }, [outcome]);
  const longest = Math.max(1e-9, ...parts.map((part) => part.measure?.seconds ?? 0));
  const open = (part: Part) =>
    addPanel({ ...outcome.request.options, expr: part.query, tab: 'table' });
  return (
    <div class="explain" aria-busy={!isDone}>
      {error && (isAnswer || parts.length > 0) && (
        <Notice kind="error" title="The explanation is incomplete">
          <p>{error.message}</p>
        </Notice>
      )}
      {parts.map((part) => part.sides && <Join part={part} sides={part.sides} />)}
      {parts.length > 0 && (
        <section class="tree" aria-label="Parts of the query">
          <Grid headings={['Part', '#Series', '#Samples', '#Time']}>
            <tbody>
              {parts.map((part) => (
                <PartRow part={part} longest={longest} isDone={isDone} onOpen={() => open(part)} />
              ))}
            </tbody>
          </Grid>
          <p class="more">
            The first {PARTS_MAX} parts run as queries of their own, so each time includes the parts
            below it. Click a part to open it in a new panel.
          </p>
        </section>
      )}
      {isAnswer && outcome.answer.stats && <Costs stats={outcome.answer.stats} />}
    </div>
  );
}

function PartRow(props: { part: Part; longest: number; isDone: boolean; onOpen(): void }) {
  const { part, longest, isDone } = props;
  const { series, samples, seconds, error, warnings } = part.measure ?? {};
  const waits = !part.measure && !part.literal && !isDone;
  return (
    <tr>
      <td style={{ '--depth': part.depth }}>
        <span class="unseen">Level {part.depth + 1}: </span>
        <button type="button" class="quiet part" title={part.query} onClick={props.onOpen}>
          {part.label}
        </button>
        {missingData(warnings ?? []).length > 0 && <span class="badge">incomplete</span>}
        {error && <div class="bad">{error}</div>}
      </td>
      <td class={series === 0 ? 'value warn' : 'value'}>
        {series === undefined ? waits && '…' : count(series)}
      </td>
      <td class="value">{samples !== undefined && count(samples)}</td>
      <td class="value">
        {seconds !== undefined && loadTime(seconds * 1000)}
        {seconds !== undefined && <Meter share={seconds / longest} />}
      </td>
    </tr>
  );
}

function Join({ part, sides }: { part: Part; sides: Sides }) {
  const { text, showsLabels } = reasonOf(sides);
  return (
    <Notice
      kind={showsLabels ? 'warning' : 'info'}
      title={`The operator ${part.label} returns no series`}
    >
      <p>{text}</p>
      {showsLabels && (
        <Grid headings={['Label', 'Left side', 'Right side']}>
          <tbody>{sides.labels.map(joinRow)}</tbody>
        </Grid>
      )}
    </Notice>
  );
}

function joinRow({ name, left, right, overlaps }: LabelValues) {
  const list = (values: string[]) => {
    if (overlaps && values.length > VALUES_SHOWN) return plural(values.length, 'value');
    const shown = values.slice(0, VALUES_SHOWN).map((it) => (it ? JSON.stringify(it) : 'missing'));
    const rest = values.length - shown.length;
    return shown.join(', ') + (rest > 0 ? ` and ${count(rest)} more` : '');
  };
  return (
    <tr class={overlaps ? '' : 'differs'}>
      <td>
        {labelName(name)} {!overlaps && <span class="badge">differs</span>}
      </td>
      <td>{list(left)}</td>
      <td>{list(right)}</td>
    </tr>
  );
}

function Costs({ stats }: { stats: Stats }) {
  const row = (name: string, { series, bytes, readTime, evalTime }: Cost) => (
    <tr>
      <td>{name}</td>
      <td class="value">{count(series)}</td>
      <td class="value">{size(bytes)}</td>
      <td class="value">{loadTime(readTime * 1000)}</td>
      <td class="value">{evalTime ? loadTime(evalTime * 1000) : ''}</td>
    </tr>
  );
  return (
    <section class="costs" aria-label="Cost by node">
      <Grid headings={['Source', '#Series read', '#Bytes read', '#Read time', '#Evaluation']}>
        <tbody>
          {Object.entries(stats.nodes ?? {}).map(([name, cost]) => row(name, cost))}
          {stats.bucket && row('the bucket', stats.bucket)}
        </tbody>
      </Grid>
      <p class="more">
        {!stats.bucket && 'The bucket was not read. '}
        {stats.pieces !== undefined && `The query ran in ${plural(stats.pieces, 'piece')}. `}
        {stats.notDistributed && `One node evaluated it: ${stats.notDistributed}.`}
      </p>
    </section>
  );
}
