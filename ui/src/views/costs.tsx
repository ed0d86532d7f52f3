/** The view of what series cost, who reads them, and what a rule would save. */

import { getJson, PARTIAL } from '../api';
import { Switch } from '../controls';
import { labelName, metricSelector } from '../format';
import { Notice, Notices } from '../notices';
import { change, href, param, type Params } from './address';
import { ago, count, DAY_MS, size, span } from './figures';
import type { Bytes } from './growth';
import { Layers } from './layers';
import { Choice, chosen, Frame, Grid, Meter, TenantField, Tile, when } from './parts';
import { usePoll } from './poll';

/** A report reads the index of each block that is not cached. */
const REFRESH_MS = 300_000;

/** A shorter record of reads misses the dashboards and reports that people open once a week. */
const READS_KNOWN_MS_MIN = 7 * DAY_MS;

const SORTS = { bytes: 'Stored', series: 'Active series', read: 'Longest unread', name: 'Name' };
const LIMITS = { 25: '25', 100: '100', 1000: '1,000' };
const RULES = {
  '': 'Choose a rule',
  '2d': 'Keep for 2 days',
  '7d': 'Keep for 7 days',
  '30d': 'Keep for 30 days',
  '90d': 'Keep for 90 days',
  '1y': 'Keep for a year',
  drop: 'Drop at ingestion',
};

interface Readers {
  last_query_ms: number | null;
  rules: string[];
  more_rules: boolean;
  unused: boolean;
}

/** One tenant, or one value of the label in a tenant. */
export interface Row {
  tenant: string;
  value: string;
  active_series: number;
  memory_bytes: number | null;
  bytes: number;
  readers: Readers | null;
}

/** The parameters of a report, without those of a preview. */
export type Asked = Record<'tenant' | 'unused' | 'by' | 'match[]' | 'sort' | 'limit', string>;

/** The response of `status/usage`. */
export interface Report {
  time_ms: number;
  source: string;
  label: string | null;
  totals: {
    active_series: number;
    bytes: number;
    uncompacted_bytes: number;
    unused_bytes: number | null;
    marked_bytes: number;
    deleted_bytes: number;
  };
  ranges: (Bytes & { resolution_ms: number; uncompacted: boolean })[];
  reads_since_ms: number | null;
  rows_matched: number;
  rows: Row[];
  preview: {
    saved_bytes: number | null;
    saved_bytes_per_day: number | null;
    readers: Readers;
    lines: string;
    /** What the rule cannot remove. Older nodes send none. */
    notes?: string[];
  } | null;
}

/** Series and bytes by tenant, metric or label. */
export function Usage() {
  const tenant = param('tenant');
  const selector = param('selector');
  const isByMetric = ['', 'metric', '__name__'].includes(param('by'));
  const unused = isByMetric ? param('unused') : '';
  const mayPreview = Boolean(isByMetric && tenant && selector && !unused);
  const rule = mayPreview ? chosen('rule', RULES) : '';
  const asked: Asked = {
    tenant,
    unused,
    by: param('by'),
    'match[]': selector,
    sort: chosen('sort', SORTS),
    limit: chosen<string>('limit', LIMITS),
  };
  const preview: Params = rule === 'drop' ? { drop: 'true' } : { keep: rule };
  const path = href('api/v1/status/usage', { ...asked, ...preview, ...PARTIAL });
  const poll = usePoll(path, REFRESH_MS, async (path, signal) => {
    return { ...(await getJson<{ data: Report; warnings?: string[] }>(path, signal)), asked };
  });
  const known = poll.data && readsKnown(poll.data.data);
  return (
    <Frame
      title="Usage"
      tenant={tenant}
      poll={poll}
      controls={
        <>
          <TenantField key={tenant} tenant={tenant} />
          <Field label="Selector" name="selector" placeholder='{job="api"}' />
          <Field label="Group by" name="by" placeholder="metric, tenant, job" />
          <Choice label="Sort by" name="sort" options={SORTS} />
          <Choice label="Top" name="limit" options={LIMITS} />
          {isByMetric && (known || unused) && (
            <Switch
              label={known ? `Only unused for ${known}` : 'Only unused'}
              hint="Metrics that no rule selects and no query has read in this time"
              on={unused === 'true'}
              onChange={(on) => change({ unused: on ? 'true' : '' })}
            />
          )}
          {mayPreview && <Choice label="Preview" name="rule" options={RULES} />}
        </>
      }
      body={({ data, warnings = [], asked }) => (
        <>
          <Notices expr="" warnings={warnings} infos={[]} onGo={() => undefined} />
          <Totals report={data} />
          <Reads report={data} />
          <Preview report={data} />
          <Layers report={data} asked={asked} />
          <Rows report={data} />
        </>
      )}
    />
  );
}

function Field({ label, name, placeholder }: { label: string; name: string; placeholder: string }) {
  return (
    <label class="field" key={param(name)}>
      <span>{label}</span>
      <input
        type="search"
        class={name}
        placeholder={placeholder}
        defaultValue={param(name)}
        onChange={(event) => change({ [name]: event.currentTarget.value.trim() })}
      />
    </label>
  );
}

function Totals({ report }: { report: Report }) {
  const { totals, source } = report;
  const place = source === 'bucket' ? 'in the bucket' : 'on disks, with copies';
  const leaving = size(totals.marked_bytes + totals.deleted_bytes);
  return (
    <dl class="tiles">
      <Tile name="Active series" value={count(totals.active_series)} note="excluding copies" />
      <Tile name="Stored" value={size(totals.bytes)} note={place} />
      <Unused report={report} />
      <Tile name="Not compacted" value={size(totals.uncompacted_bytes)} note="includes copies" />
      <Tile name="Awaiting deletion" value={leaving} note="not counted as stored" />
    </dl>
  );
}

/** For how long reads have been recorded; empty if the report has no readers. */
function readsKnown({ reads_since_ms: since, time_ms: nowMs }: Report): string {
  return since === null ? '' : span(nowMs - since);
}

function Unused({ report }: { report: Report }) {
  const { reads_since_ms: since, time_ms: nowMs, totals } = report;
  if (since === null) return null;
  const known = readsKnown(report);
  if (nowMs - since >= READS_KNOWN_MS_MIN) {
    return <Tile name="Unused" value={size(totals.unused_bytes ?? 0)} note={`for ${known}`} />;
  }
  const due = when(since + READS_KNOWN_MS_MIN).slice(0, 16);
  const note = `Reads are known for only ${known}. A total appears on ${due}.`;
  return <Tile name="Unused" value="no total yet" note={note} />;
}

function Reads({ report }: { report: Report }) {
  if (report.reads_since_ms === null) return null;
  return (
    <p class="reads faint">
      <b>Unused</b> means that no rule selects a metric, and that nothing has read it in the{' '}
      <b>{readsKnown(report)}</b> since {when(report.reads_since_ms)}. Earlier reads may be missing.
      Queries, rules and dashboard variables read the metrics that they name or return. Selectors
      for everything, Grafana's Metrics Drilldown and <code>granary export</code> do not count.
    </p>
  );
}

function lastQuery({ last_query_ms: lastMs }: Readers, report: Report): string {
  return lastMs === null ? `none in ${readsKnown(report)}` : ago(report.time_ms - lastMs);
}

function rulesOf(readers: Readers): string {
  return readers.rules.join(', ') + (readers.more_rules ? ' and others' : '');
}

function caveat(totals: Report['totals']): string {
  if (totals.active_series === 0) return 'None of these series is being written now.';
  if (totals.bytes === 0) return 'No block has these series yet, so the real saving is unknown.';
  if (totals.bytes > totals.uncompacted_bytes) return 'That is the growth of the newest blocks.';
  return 'That includes copies, which compaction would merge.';
}

function Preview({ report }: { report: Report }) {
  const { preview, totals } = report;
  if (!preview) return null;
  const { saved_bytes: once, saved_bytes_per_day: daily, readers, notes = [] } = preview;
  return (
    <section class="panel saving">
      <h2>This rule would save {once === null ? `${size(daily ?? 0)} a day` : size(once)}</h2>
      {notes.length > 0 && (
        <Notice kind="warning" title="What this rule cannot remove">
          <ul>
            {notes.map((text) => (
              <li>{text}</li>
            ))}
          </ul>
        </Notice>
      )}
      {once === null && <p>{caveat(totals)}</p>}
      <p class={readers.unused ? '' : 'warn'}>
        Last query of these metrics: {lastQuery(readers, report)}. Rules that may read them:{' '}
        {rulesOf(readers) || 'none'}.
      </p>
      <p>Nothing was changed. To apply it, merge this into the limits file:</p>
      <code class="message">{preview.lines}</code>
    </section>
  );
}

function Rows({ report }: { report: Report }) {
  const { label, rows, totals } = report;
  const headings = [
    'Tenant',
    ...(label === null ? [] : [label === '__name__' ? 'Metric' : label]),
    ...['#Active series', '#Memory', '#Stored', 'Share'],
    ...(report.reads_since_ms === null ? [] : ['Last query', 'Rules']),
  ];
  const unused = `unused for ${readsKnown(report)}`;
  const selectorOf = (value: string) =>
    label === '__name__'
      ? metricSelector(value)
      : `{${labelName(label ?? '')}=${JSON.stringify(value)}}`;
  return (
    <section class="panel costs">
      <Grid headings={headings}>
        <tbody>
          {rows.map(({ tenant, value, readers, ...row }) => (
            <tr key={`${tenant}|${value}`}>
              <td>
                <a href={href('usage', { tenant })}>{tenant}</a>
              </td>
              {label !== null && (
                <td class="series">
                  <a href={href('usage', { tenant, selector: selectorOf(value) })}>
                    {value || '(none)'}
                  </a>
                </td>
              )}
              <td class="value">{count(row.active_series)}</td>
              <td class="value">{row.memory_bytes === null ? '?' : size(row.memory_bytes)}</td>
              <td class="value">{size(row.bytes)}</td>
              <td class="share">
                <span>{count((100 * row.bytes) / (totals.bytes || 1))}%</span>
                <Meter share={row.bytes / (totals.bytes || 1)} />
              </td>
              {readers && <td>{readers.unused ? unused : lastQuery(readers, report)}</td>}
              {readers && <td class="series">{rulesOf(readers)}</td>}
            </tr>
          ))}
        </tbody>
      </Grid>
      <p class="faint">
        {count(rows.length)} of {count(report.rows_matched)} rows. Memory is an estimate for one
        copy. Click a metric to preview what a rule would save.
      </p>
    </section>
  );
}
