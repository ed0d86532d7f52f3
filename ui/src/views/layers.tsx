/** Splits the chart of usage by the largest rows of the report, or by the kind of block. */

import { useEffect, useState } from 'preact/hooks';
import { getJson, PARTIAL } from '../api';
import { narrowed } from '../selectors';
import { href } from './address';
import type { Asked, Report, Row } from './costs';
import { Growth, type Layer } from './growth';
import { Choice, chosen } from './parts';

/** Each row costs a request. */
const ROWS_MAX = 5;

function byKind({ ranges }: Report): Layer[] {
  const raw = ranges.filter((it) => it.resolution_ms === 0);
  return [
    { name: 'raw', ranges: raw.filter((it) => !it.uncompacted) },
    { name: 'not compacted', ranges: raw.filter((it) => it.uncompacted) },
    { name: 'downsampled', ranges: ranges.filter((it) => it.resolution_ms > 0) },
  ];
}

async function get(params: Partial<Asked>, signal: AbortSignal): Promise<Report> {
  const path = href('api/v1/status/usage', { ...params, ...PARTIAL });
  return (await getJson<{ data: Report }>(path, signal)).data;
}

async function largestRows(report: Report, asked: Asked, signal: AbortSignal): Promise<Row[]> {
  const hasLargest = asked.sort === 'bytes' || report.rows.length === report.rows_matched;
  const { rows } = hasLargest
    ? report
    : await get({ ...asked, sort: 'bytes', limit: `${ROWS_MAX}` }, signal);
  const stored = rows.filter((row) => row.bytes > 0);
  return stored.sort((a, b) => b.bytes - a.bytes).slice(0, ROWS_MAX);
}

/** The bytes of a row whose request fails stay in "others". */
async function byRow(report: Report, asked: Asked, signal: AbortSignal): Promise<Layer[]> {
  const { label } = report;
  const layers = [];
  for (const { tenant, value } of await largestRows(report, asked, signal).catch(() => [])) {
    const selector = label === null ? asked['match[]'] : narrowed(asked['match[]'], label, value);
    if (selector === null) continue;
    // A report by tenant spares the node the search for readers.
    const params = { tenant, 'match[]': selector, by: 'tenant', limit: '1' };
    const own = await get(params, signal).catch(() => null);
    const name = (value || '(none)') + (asked.tenant ? '' : ` (${tenant})`);
    if (own) layers.push({ name: label === null ? tenant : name, ranges: own.ranges });
  }
  return layers;
}

/** Shows the total at once, and its layers when they have arrived. */
export function Layers({ report, asked }: { report: Report; asked: Asked }) {
  const [loaded, setLoaded] = useState<{ report: Report; layers: Layer[] }>();
  const rows = report.label === '__name__' ? 'metric' : (report.label ?? 'tenant');
  const stacks = { '': rows, kind: 'kind of block' };
  const isByRow = chosen('stack', stacks) === '';
  const busy = isByRow && loaded?.report !== report;

  useEffect(() => {
    if (!busy) return;
    const request = new AbortController();
    void byRow(report, asked, request.signal).then((layers) => {
      if (!request.signal.aborted) setLoaded({ report, layers });
    });
    return () => request.abort();
  }, [report, busy]);

  const layers = isByRow ? (loaded?.layers ?? []) : byKind(report);
  return (
    <Growth total={report.ranges} layers={busy ? [] : layers} busy={busy}>
      <Choice label="Stack by" name="stack" options={stacks} />
    </Growth>
  );
}
