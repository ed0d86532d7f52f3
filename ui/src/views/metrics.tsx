/** The metrics with the most series: how they have grown, and when they were last read. */

import { clockAhead, getJson, queryWith } from '../api';
import { metricSelector } from '../format';
import { graphHref, href } from './address';
import { ago, count } from './figures';
import { Grid, Meter, when } from './parts';
import { usePoll } from './poll';

/** Each refresh costs three queries over the largest metrics. */
const GROWTH_REFRESH_MS = 300_000;
const READS_REFRESH_MS = 60_000;
const HOUR_MS = 3_600_000;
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

function Growth(props: { history: History | undefined; at: number; name: string }) {
  const [now, then] = [0, props.at].map((at) => props.history?.[at]?.counts);
  if (!now || !then) return <td class="value faint">?</td>;
  const before = then.get(props.name) ?? 0;
  const growth = (now.get(props.name) ?? 0) - before;
  const sign = growth > 0 ? '+' : growth < 0 ? '−' : '';
  const tone = growth === 0 ? 'faint' : growth > before / 4 ? 'warn' : '';
  return <td class={`value ${tone}`}>{sign + count(Math.abs(growth))}</td>;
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
  const form = href('', { query, tenant, dedup: 'false', count_as_read: 'false' });
  const history = usePoll(form, GROWTH_REFRESH_MS, loadHistory);
  const path = href('api/v1/status/metric_names_stats', { tenant, limit: READS_LIMIT });
  const reads = usePoll(path, READS_REFRESH_MS, getJson<Reads>);
  const known = history.busy ? undefined : history.data;
  const records = new Map(reads.data?.records.map((record) => [record.metricName, record]));
  const error = history.error ?? reads.error;
  const isPartial = known?.some((it) => it.isPartial) || Boolean(reads.data?.warnings.length);
  const link = (name: string) =>
    selector
      ? graphHref(tenant, `count by (job) (${metricSelector(name)})`)
      : href('cardinality', { tenant, selector: metricSelector(name) });
  return (
    <section class="panel metrics" aria-busy={history.busy || reads.busy}>
      <h2>Series by metric</h2>
      <Grid headings={['Metric', '#Series', 'Share', '#Last hour', '#Last day', 'Last read']}>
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
              <Growth history={known} at={1} name={name} />
              <Growth history={known} at={2} name={name} />
              <LastRead record={reads.busy ? undefined : records.get(name)} />
            </tr>
          ))}
        </tbody>
      </Grid>
      {top.length === 0 && <p class="nothing">No series in memory.</p>}
      <p class="faint">
        Growth compares the series with a sample in the 5 minutes before each time.
        {reads.data && ` Reads are known since ${when(reads.data.statsCollectedSince * 1000)}.`}
        {isPartial && <span class="warn"> Growth and reads may be incomplete.</span>}
        {error && <span class="bad"> Growth or reads are missing: {error.message}</span>}
      </p>
    </section>
  );
}
