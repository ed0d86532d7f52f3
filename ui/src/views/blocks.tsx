/** The view of blocks: a timeline for each tenant, and the backlog. */

import { useEffect } from 'preact/hooks';
import { getJson } from '../api';
import { Notice } from '../notices';
import { formatDuration, parseDuration } from '../time';
import { change, href, pageNumber, param } from './address';
import { ago, count, plural, size } from './figures';
import { Choice, chosen, firstRow, Frame, Grid, Missing, Pager, Search } from './parts';
import { Tile, when, type Coverage } from './parts';
import { usePoll } from './poll';
import { Axis, Lanes, LEVELS, resolution, type Span, type Times } from './timeline';

const REFRESH_MS = 15_000;
const TENANT_ROWS = 25;
const BLOCK_ROWS = 100;

const SORTS = { backlog: 'worst first', bytes: 'size', blocks: 'blocks', name: 'name' };
const RANGES = { '': 'all time', '1d': '1 day', '7d': '7 days', '30d': '30 days', '1y': '1 year' };

interface Totals {
  blocks: number;
  bytes: number;
  marked: number;
  damaged: number;
}

interface Backlog {
  uploads: number;
  jobs: number | null;
}

interface Tenant extends Totals, Backlog {
  tenant: string;
  spans: Span[];
}

interface Block extends Omit<Span, 'blocks'> {
  id: string;
  state: string;
  node: string | null;
}

interface Answer extends Coverage {
  time_ms: number;
  list: { age_seconds: number | null; stale: boolean; error: string | null } | null;
  totals: Totals & { from_ms: number | null; to_ms: number | null };
  backlog: Backlog & { idle: string | null };
  tenants_matched: number;
  tenants: Tenant[];
  blocks_matched: number | null;
  blocks: Block[] | null;
}

/** The times that a click on a span has put into the address. */
function zoomed(): Times | null {
  const times = { from_ms: parseInt(param('from_ms')), to_ms: parseInt(param('to_ms')) };
  return times.from_ms < times.to_ms ? times : null;
}

/** Milliseconds back from now; 0 means all time. */
function rangeMs(): number {
  return (parseDuration(chosen('range', RANGES)) ?? 0) * 1000;
}

/** Adds the start of the range only now, since it moves with every refresh. */
function load(path: string, signal: AbortSignal): Promise<Answer> {
  const back = zoomed() ? 0 : rangeMs();
  const request = path.replace(/#.*/, back > 0 ? `&from_ms=${Date.now() - back}` : '');
  return getJson(request, signal);
}

/** All tenants that the user may see, or the one in the address with its single blocks. */
export function Blocks() {
  const tenant = param('tenant');
  const zoom = zoomed();
  const path = href('api/v1/granary/blocks', {
    tenant,
    search: param('search'),
    sort: chosen('sort', SORTS),
    offset: tenant ? 0 : (pageNumber() - 1) * TENANT_ROWS,
    limit: TENANT_ROWS,
    ...zoom,
  });
  return (
    <Frame
      title="Blocks"
      tenant={tenant}
      poll={usePoll(`${path}#${rangeMs()}`, REFRESH_MS, load)}
      controls={
        <>
          {!tenant && <Search label="Find tenants" />}
          {!tenant && <Choice label="Sort" name="sort" options={SORTS} />}
          {zoom ? (
            <button type="button" class="pill" onClick={() => change({ from_ms: '', to_ms: '' })}>
              {when(zoom.from_ms)} to {when(zoom.to_ms)} ×
            </button>
          ) : (
            <Choice label="Range" name="range" options={RANGES} />
          )}
        </>
      }
      body={(answer) => (
        <>
          <Summary answer={answer} />
          <Timeline answer={answer} />
          <Singles answer={answer} />
        </>
      )}
    />
  );
}

function Summary(props: { answer: Answer }) {
  const { list, totals, backlog } = props.answer;
  const age = list?.age_seconds;
  const listed = typeof age === 'number' ? `listed ${ago(age * 1000)}` : 'not listed yet';
  return (
    <>
      <Missing of={props.answer} figures={list ? 'the pending uploads' : 'all figures'} />
      {(list?.stale || list?.error) && (
        <Notice kind="incomplete" title={`The bucket listing is stale: ${listed}`}>
          {list.error}
        </Notice>
      )}
      <dl class="tiles">
        <Tile
          name={list ? 'Blocks in the bucket' : 'Blocks on the nodes'}
          value={count(totals.blocks)}
          note={`${size(totals.bytes)}, ${list ? listed : 'including copies'}`}
        />
        <Tile name="Pending uploads" value={list ? count(backlog.uploads) : 'no bucket'} />
        <Tile
          name="Compaction jobs"
          value={!list ? 'no bucket' : backlog.jobs === null ? 'none run' : count(backlog.jobs)}
          note={backlog.idle ?? 'merge, downsample, expire'}
        />
        <Tile
          name="Damaged blocks"
          value={count(totals.damaged)}
          tone={totals.damaged > 0 ? 'bad' : ''}
          note={totals.marked > 0 ? `${count(totals.marked)} others marked for deletion` : ''}
        />
      </dl>
    </>
  );
}

function shownTimes(answer: Answer): Times {
  const { totals, time_ms: now } = answer;
  return (
    zoomed() ?? {
      from_ms: rangeMs() > 0 ? now - rangeMs() : (totals.from_ms ?? now - 86_400_000),
      to_ms: Math.max(now, totals.to_ms ?? now),
    }
  );
}

function Timeline(props: { answer: Answer }) {
  const { tenants, tenants_matched: matched } = props.answer;
  const times = shownTimes(props.answer);
  const isPastEnd = tenants.length === 0 && matched > 0;
  useEffect(() => {
    if (isPastEnd) change({ page: Math.ceil(matched / TENANT_ROWS) }, 'replaceState');
  }, [isPastEnd]);
  return (
    <section class="panel timeline">
      <div>
        <div class="levels faint">
          Level
          {LEVELS.map((level) => [<i class={`swatch level-${level}`} />, level])}+
        </div>
        <Axis times={times} />
      </div>
      {tenants.map((row) => (
        <div key={row.tenant}>
          <div>
            <a class="tenant" href={href('blocks', { tenant: row.tenant, range: param('range') })}>
              {row.tenant}
            </a>
            <div class="faint">
              {plural(row.blocks, 'block')}, {size(row.bytes)}
            </div>
            {row.damaged > 0 && <span class="pill bad">{count(row.damaged)} damaged</span>}{' '}
            {row.uploads > 0 && <span class="pill warn">{plural(row.uploads, 'upload')}</span>}{' '}
            {!!row.jobs && <span class="pill">{plural(row.jobs, 'job')}</span>}
          </div>
          <Lanes tenant={row.tenant} spans={row.spans} times={times} />
        </div>
      ))}
      {tenants.length === 0 && (
        <p class="nothing">No blocks here. Recent samples are only in memory and the journal.</p>
      )}
      <Pager total={matched} rows={TENANT_ROWS} />
    </section>
  );
}

function Singles(props: { answer: Answer }) {
  const blocks = props.answer.blocks ?? [];
  const matched = props.answer.blocks_matched ?? 0;
  const first = firstRow(blocks.length, BLOCK_ROWS);
  const oldest = blocks.at(-1);
  if (!oldest) return null;
  const older = { from_ms: shownTimes(props.answer).from_ms, to_ms: oldest.from_ms + 1 };
  return (
    <section class="panel">
      <h2>{plural(matched, 'block')}</h2>
      {blocks.length < matched && (
        <p class="faint">
          These are the newest {count(blocks.length)}.{' '}
          <button type="button" class="link" onClick={() => change(older)}>
            Show older ones
          </button>
        </p>
      )}
      <Grid headings={['Block', 'From', 'Length', 'Resolution', '#Level', '#Size']}>
        <tbody class="singles">
          {blocks.slice(first, first + BLOCK_ROWS).map((block) => (
            <tr>
              <td>
                <code>{block.id}</code> <span class="faint">{block.node}</span>{' '}
                {block.state !== 'ok' && (
                  <span class={`pill ${block.state === 'damaged' ? 'bad' : ''}`}>
                    {block.state}
                  </span>
                )}
              </td>
              <td>{when(block.from_ms)}</td>
              <td>{formatDuration(Math.round((block.to_ms - block.from_ms) / 1000))}</td>
              <td>{resolution(block.resolution_ms)}</td>
              <td class="value">{block.level}</td>
              <td class="value">{size(block.bytes)}</td>
            </tr>
          ))}
        </tbody>
      </Grid>
      <Pager total={blocks.length} rows={BLOCK_ROWS} />
    </section>
  );
}
