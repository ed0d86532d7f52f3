/** The metrics with the most series: how they have grown, and when they were last read. */

import { clockAhead, getJson, PARTIAL, queryWith } from '../api';
import { metricSelector } from '../format';
import { withEnded } from '../selectors';
import { graphHref, href } from './address';
import { ago, count, difference } from './figures';
import { Grid, Meter, when } from './parts';
import { usePoll } from './poll';

/** Each refresh costs three queries over the largest metrics. */
const GROWTH_REFRESH_MS = 300_000;
const READS_REFRESH_MS = 60_000;
const HOUR_MS = 3_600_000;
const HEADINGS = ['Metric', '#Series', 'Share', '#Active', '#Last hour', '#Last day', 'Last read'];
/** More than a tenant has metrics, so that the listed ones are among them. */
const READS_LIMIT = 100_000;

/** The active series of each metric now, an hour ago and a day ago. */
type History = { counts: Map<string, number>; isPartial: boolean }[];

interface Reads {
  statsCollectedSince: number;
  warnings: string[];
  records: { metricName: string; lastRequestTimestamp: number; lastRuleTimestamp: number }[];
}

function loadHistory(params: string, signal: AbortSignal): Promise<History> {
  const nowMs = Date.now() + clockAhead.value;
  const form = new URLSearchParams(params);
  const counted = [0, 1, 24].map(async (hours) => {
    form.set('time', String((nowMs - hours * HOUR_MS) / 1000));
    const { data, warnings } = await queryWith(new URLSearchParams(form), signal);
    const rows = data.resultType === 'vector' ? data.result : [];
    const counts = new Map(rows.map((it) => [it.metric['__name__'] ?? '', Number(it.value?.[1])]));
    return { counts, isPartial: warnings.length > 0 };
  });
  return Promise.all(counted);
}

function Active(props: { counts: Map<string, number> | undefined; name: string }) {
  if (!props.counts) return <td class="value faint">?</td>;
  return <td class="value">{count(props.counts.get(props.name) ?? 0)}</td>;
}

/** Starts from the series in memory, because those that have ended still count for the limit. */
function Growth(props: { then: Map<string, number> | undefined; name: string; inMemory: number }) {
  if (!props.then) return <td class="value faint">?</td>;
  const before = props.then.get(props.name) ?? 0;
  const growth = props.inMemory - before;
  const tone = growth === 0 ? 'faint' : growth > before / 4 ? 'warn' : '';
  return <td class={`value ${tone}`}>{difference(growth)}</td>;
}

function LastRead(props: { record: Reads['records'][number] | undefined }) {
  if (!props.record) return <td class="faint">?</td>;
  const { lastRequestTimestamp: last, lastRuleTimestamp: byRule } = props.record;
  if (last === 0) return <td class="faint">not read</td>;
  const text = ago(Date.now() + clockAhead.value - last * 1000);
  return <td>{byRule === last ? `${text}, by a rule` : text}</td>;
}

interface Props {
  top: { name: string; value: number }[];
  total: number;
  tenant: string;
  selector: string;
}

/** The table of metrics. Its other figures load by themselves, so the series show at once. */
export function Metrics(props: Props) {
  const { top, total, tenant, selector } = props;
  const names = top.map(({ name }) => name.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
  const series = selector || `{__name__=~${JSON.stringify(names.sort().join('|') || 'up')}}`;
  const query = `count by (__name__) (${series})`;
  const form = href('', { query, tenant, dedup: 'false', count_as_read: 'false', ...PARTIAL });
  const history = usePoll(form, GROWTH_REFRESH_MS, loadHistory);
  const path = href('api/v1/status/metric_names_stats', { tenant, limit: READS_LIMIT, ...PARTIAL });
  const reads = usePoll(path, READS_REFRESH_MS, getJson<Reads>);
  const known = history.busy ? undefined : history.data;
  const records = new Map(reads.data?.records.map((record) => [record.metricName, record]));
  const error = history.error ?? reads.error;
  const isPartial = known?.some((it) => it.isPartial) || Boolean(reads.data?.warnings.length);
  const link = (name: string) =>
    selector
      ? graphHref(tenant, `count by (job) (${withEnded(metricSelector(name))})`)
      : href('cardinality', { tenant, selector: metricSelector(name) });
  return (
    <section class="panel metrics" aria-busy={history.busy || reads.busy}>
      <h2>Series by metric</h2>
      <Grid headings={HEADINGS}>
        <tbody>
          {top.map(({ name, value }) => (
            <tr key={name}>
              <td class="series">
                <a href={link(name)}>{name}</a>
              </td>
              <td class="value">{count(value)}</td>
              <td title={`${count((value / total) * 100)}%`}>
                <Meter share={value / total} />
              </td>
              <Active counts={known?.[0]?.counts} name={name} />
              <Growth then={known?.[1]?.counts} name={name} inMemory={value} />
              <Growth then={known?.[2]?.counts} name={name} inMemory={value} />
              <LastRead record={reads.busy ? undefined : records.get(name)} />
            </tr>
          ))}
        </tbody>
      </Grid>
      {top.length === 0 && <p class="nothing">No series in memory.</p>}
      <p class="faint">
        Active series have a sample in the last 5 minutes. Growth is the series in memory minus
        those that were active an hour or a day ago, so it includes churn.
        {reads.data && ` Reads are known since ${when(reads.data.statsCollectedSince * 1000)}.`}
        {isPartial && <span class="warn"> Growth and reads may be incomplete.</span>}
        {error && <span class="bad"> Growth or reads are missing: {error.message}</span>}
      </p>
    </section>
  );
}
