/** The view of the series in memory: by tenant, metric, label and label pair. */

import { getJson, PARTIAL } from '../api';
import { labelName } from '../format';
import { Notices } from '../notices';
import { withEnded } from '../selectors';
import { change, graphHref, href, param } from './address';
import { count, size } from './figures';
import { Metrics } from './metrics';
import { Choice, chosen, Frame, Grid, Meter, TenantField, Tile, when } from './parts';
import { usePoll } from './poll';

/** Each answer costs a query over all series. */
const REFRESH_MS = 60_000;

const LIMITS = { 10: '10', 25: '25', 100: '100', 500: '500' };

type Top = { name: string; value: number }[];

interface Answer {
  warnings?: string[];
  data: {
    headStats: { numSeries: number; numLabelPairs: number; chunkCount: number; minTime: number };
    seriesCountByMetricName: Top;
    labelValueCountByLabelName: Top;
    memoryInBytesByLabelName: Top;
    seriesCountByLabelValuePair: Top;
    seriesCountByTenant: Top;
  };
}

/** The greatest counts of all tenants that the user may see, or of the one in the address. */
export function Cardinality() {
  const tenant = param('tenant');
  const selector = param('selector');
  const limit = chosen<string>('limit', LIMITS);
  const path = href('api/v1/status/tsdb', { tenant, limit, 'match[]': selector, ...PARTIAL });
  return (
    <Frame
      title="Cardinality"
      tenant={tenant}
      poll={usePoll(path, REFRESH_MS, getJson<Answer>)}
      controls={
        <>
          <TenantField key={tenant} tenant={tenant} />
          <label class="field" key={selector}>
            <span>Selector</span>
            <input
              type="search"
              class="selector"
              placeholder='{job="api"}'
              defaultValue={selector}
              onChange={(event) => change({ selector: event.currentTarget.value.trim() })}
            />
          </label>
          <Choice label="Top" name="limit" options={LIMITS} />
        </>
      }
      body={(answer) => <Lists answer={answer} tenant={tenant} selector={selector} />}
    />
  );
}

function valuesOf(label: string, selector: string): string {
  // Without a selector, hours of all samples would be too expensive.
  const series = selector ? withEnded(selector) : `{${labelName(label)}!=""}`;
  return `topk(20, count by (${labelName(label)}) (${series}))`;
}

function metricsOf(pair: string): string {
  const at = pair.indexOf('=');
  const value = JSON.stringify(pair.slice(at + 1));
  return `topk(20, count by (__name__) ({${labelName(pair.slice(0, at))}=${value}}))`;
}

function Lists(props: { answer: Answer; tenant: string; selector: string }) {
  const { tenant, selector } = props;
  const { data, warnings = [] } = props.answer;
  const { numSeries, numLabelPairs, chunkCount, minTime } = data.headStats;
  return (
    <>
      <Notices expr="" warnings={warnings} infos={[]} onGo={() => undefined} />
      <dl class="tiles">
        <Tile name="Series in memory" value={count(numSeries)} note="excluding copies" />
        <Tile name="Label pairs" value={count(numLabelPairs)} />
        <Tile name="Chunks" value={count(chunkCount)} />
        <Tile
          name="Oldest sample"
          value={numSeries > 0 ? when(minTime).slice(11) : 'none'}
          note={numSeries > 0 ? when(minTime).slice(0, 10) : ''}
        />
      </dl>
      <Metrics
        top={data.seriesCountByMetricName}
        total={numSeries}
        tenant={tenant}
        selector={selector}
      />
      <div class="tops">
        {!tenant && data.seriesCountByTenant.length > 1 && (
          <List
            headings={['Tenant', '#Series']}
            top={data.seriesCountByTenant}
            total={numSeries}
            link={(name) => href('cardinality', { tenant: name, selector })}
          />
        )}
        <List
          headings={['Label', '#Values']}
          top={data.labelValueCountByLabelName}
          link={(name) => graphHref(tenant, valuesOf(name, selector))}
        />
        <List
          headings={['Label pair', '#Series']}
          top={data.seriesCountByLabelValuePair}
          total={numSeries}
          link={(pair) => graphHref(tenant, metricsOf(pair))}
        />
        <List
          headings={['Label', '#Memory']}
          top={data.memoryInBytesByLabelName}
          show={size}
          link={(name) => graphHref(tenant, valuesOf(name, selector))}
        />
      </div>
    </>
  );
}

interface ListProps {
  headings: [string, string];
  top: Top;
  /** What the values are shares of. Without it the bars compare them with the greatest. */
  total?: number;
  show?(value: number): string;
  link(name: string): string;
}

function List(props: ListProps) {
  const { headings, top, total, show = count } = props;
  return (
    <section class="panel">
      <h2>
        {headings[1].slice(1)} by {headings[0].toLowerCase()}
      </h2>
      <Grid headings={[...headings, total ? 'Share' : '']}>
        <tbody>
          {top.map(({ name, value }) => (
            <tr key={name}>
              <td class="series">
                <a href={props.link(name)}>{name}</a>
              </td>
              <td class="value">{show(value)}</td>
              <td title={total ? `${count((value / total) * 100)}%` : ''}>
                <Meter share={value / (total || top[0]?.value || 1)} />
              </td>
            </tr>
          ))}
        </tbody>
      </Grid>
      {top.length === 0 && <p class="nothing">No series in memory.</p>}
    </section>
  );
}
