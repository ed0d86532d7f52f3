// The view of usage, with reads that are known for longer than a test can wait.
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { runOnMock } from './run-on-mock.mjs';
import { checkAccess, look, MARKUP, open, shown, tiles } from './views.mjs';

const ROUTE = '/api/v1/status/usage';
const DAY_MS = 86_400_000;
const MIB = 2 ** 20;
const NOW = Date.UTC(2026, 2, 31);

/** Tenant, metric, and MiB a day. They add up to 100. */
const METRICS = [
  ['a', 'request_seconds_bucket', 40],
  ['b', 'request_seconds_bucket', 20],
  ['a', `my."${MARKUP}`, 15],
  ['a', 'node_cpu_seconds_total', 10],
  ['b', 'up', 8],
  ['a', 'go_goroutines', 4],
  ['b', 'build_info', 3],
];

/** Three ranges of 10 days each. The newest is not compacted, and so twice as large. */
function ranges(mib) {
  return [0, 1, 2].map((at) => ({
    from_ms: NOW - (30 - 10 * at) * DAY_MS,
    to_ms: NOW - (20 - 10 * at) * DAY_MS,
    resolution_ms: at === 0 ? 300_000 : 0,
    uncompacted: at === 2,
    bytes: (at === 2 ? 20 : 10) * mib * MIB,
  }));
}

function report(params, { knownMs = 9 * DAY_MS, notes, rowsMax = Infinity }) {
  const name = /__name__=("(?:\\.|[^"\\])*")/.exec(params.get('match[]'))?.[1];
  const selected = METRICS.filter(([tenant]) => tenant === (params.get('tenant') ?? tenant)).filter(
    ([, metric]) => !name || metric === JSON.parse(name),
  );
  const mibOf = (metrics) => metrics.reduce((total, [, , mib]) => total + mib, 0);
  const isByTenant = params.get('by') === 'tenant';
  const groups = isByTenant
    ? ['a', 'b'].map((tenant) => [tenant, '', mibOf(selected.filter(([it]) => it === tenant))])
    : selected;
  const unread = { last_query_ms: null, rules: [], more_rules: false, unused: true };
  const read = { ...unread, last_query_ms: NOW - 60_000, unused: false };
  const rows = groups.map(([tenant, value, mib]) => ({
    tenant,
    value,
    active_series: 100 * mib,
    memory_bytes: mib * MIB,
    bytes: 40 * mib * MIB,
    readers: isByTenant ? null : value === 'up' ? read : unread,
  }));
  if (params.get('sort') === 'series') rows.reverse();
  const mib = mibOf(selected);
  const preview = { saved_bytes: MIB, readers: unread, lines: 'retention: []', notes };
  return {
    time_ms: NOW,
    source: 'bucket',
    label: isByTenant ? null : '__name__',
    totals: {
      active_series: 100 * mib,
      bytes: 40 * mib * MIB,
      uncompacted_bytes: 20 * mib * MIB,
      unused_bytes: 777 * MIB,
      marked_bytes: 0,
      deleted_bytes: 0,
    },
    ranges: ranges(mib),
    reads_since_ms: isByTenant ? null : NOW - knownMs,
    rows_matched: rows.length,
    rows: rows.slice(0, params.get('sort') === 'series' ? rowsMax : undefined),
    preview: params.has('keep') ? preview : null,
  };
}

/** Opens the view. `statusOf` decides on each request. */
async function show(page, mock, search, { statusOf = () => 200, ...state } = {}) {
  mock.routes[ROUTE] = async (params) => [await statusOf(params), { data: report(params, state) }];
  mock.asked.length = 0;
  await page.addInitScript(() => localStorage.setItem('granary.utc', '1'));
  return open(page, `${mock.base}/usage?${search}`);
}

async function legend(page) {
  await page.locator('.growth[aria-busy=false]').waitFor();
  return page.locator('.layers li').allInnerTexts();
}

/** The layers of a column in MiB, measured against the grid line of 64 MiB. */
function measured(page, column) {
  return page.locator('.growth').evaluate((chart, column) => {
    const ticks = [...chart.querySelectorAll('.tick')];
    const top = (text) => ticks.find((it) => it.textContent === text).getBoundingClientRect().top;
    const pixels = (top('0 B') - top('64 MiB')) / 64;
    const layers = [...chart.querySelector('.columns').children[column].children];
    return layers.map((layer) => Math.round(layer.getBoundingClientRect().height / pixels));
  }, column);
}

const column = (page, number) => page.locator(`.costs td:nth-child(${number})`).allInnerTexts();
const rowRequests = (mock) =>
  mock.asked
    .filter(({ path, params }) => path === ROUTE && params.get('limit') === '1')
    .map(({ params }) => [params.get('tenant'), params.get('match[]')]);

const cases = {
  async 'before a week of reads, there is no total of unused bytes'(page, mock) {
    const text = await show(page, mock, '', { knownMs: 80_000 });
    assert.equal((await tiles(page))['Unused'], 'no total yet');
    assert.match(text, /known for only 80 s. A total appears on 2026-04-06 23:58/);
    assert.doesNotMatch(text, /777/);
    assert.deepEqual([...new Set(await column(page, 7))], ['unused for 80 s', '60 s ago']);
    await legend(page);
    await checkAccess(page, 'usage');
    await look(page, 'usage-young');
    assert.doesNotMatch(await show(page, mock, '', { knownMs: 7 * DAY_MS - 1 }), /777/);
  },

  async 'unused says over what time, and which reads count'(page, mock) {
    const text = await show(page, mock, '', { knownMs: 7 * DAY_MS });
    assert.match(text, /Unused\n777 MiB\nfor 7 days/);
    assert.match(text, /in the 7 days since 2026-03-24 00:00:00/);
    assert.match(text, /dashboard variables[^]*granary export do not count/);
    assert.equal((await column(page, 7))[0], 'unused for 7 days');
    await page.getByText('Only unused for 7 days').click();
    assert.match(page.url(), /unused=true/);
    assert.doesNotMatch(await show(page, mock, 'by=tenant'), /unused/i);
  },

  async 'the chart has axes, and its layers add up to the total'(page, mock) {
    await show(page, mock, '');
    assert.deepEqual(await legend(page), [
      'request_seconds_bucket (a) 1.6 GiB',
      'request_seconds_bucket (b) 800 MiB',
      `my."${MARKUP} (a) 600 MiB`,
      'node_cpu_seconds_total (a) 400 MiB',
      'up (b) 320 MiB',
      'others 280 MiB',
    ]);
    const ticks = await page.locator('.tick span').allInnerTexts();
    assert.deepEqual(ticks, ['0 B', '64 MiB', '128 MiB', '192 MiB', '256 MiB']);
    const days = await page.locator('.growth .axis span').allInnerTexts();
    assert.deepEqual(days, ['2026-03-05', '2026-03-12', '2026-03-19', '2026-03-26']);
    assert.deepEqual(await measured(page, 0), [40, 20, 15, 10, 8, 7]);
    assert.deepEqual(await measured(page, 59), [80, 40, 30, 20, 16, 14]);
    assert.ok((await shown(page)).includes(MARKUP));
    await look(page, 'usage');
    await page.getByLabel('Stack by').selectOption('kind');
    const kinds = ['raw 1,000 MiB', 'not compacted 2 GiB', 'downsampled 1,000 MiB'];
    assert.deepEqual(await legend(page), kinds);
    assert.deepEqual(await measured(page, 59), [0, 200, 0]);
    await show(page, mock, 'by=tenant&selector=up');
    assert.deepEqual(await legend(page), ['a 2.7 GiB', 'b 1.2 GiB']);
    assert.deepEqual(rowRequests(mock), [['a', 'up'], ['b', 'up']]);
  },

  async 'the table does not wait for the layers, which load one by one'(page, mock) {
    let release;
    const released = new Promise((resolve) => (release = () => resolve(200)));
    const statusOf = (params) => (params.get('limit') === '1' ? released : 200);
    await show(page, mock, 'selector={job="api"}', { statusOf });
    assert.equal((await column(page, 2)).length, METRICS.length);
    while (rowRequests(mock).length === 0) await sleep(20);
    await sleep(200);
    assert.deepEqual(rowRequests(mock), [['a', '{__name__="request_seconds_bucket",job="api"}']]);
    release();
    assert.equal((await legend(page)).length, 6);
  },

  async 'a row whose request fails stays in others'(page, mock) {
    const statusOf = (params) => (params.get('tenant') === 'b' ? 503 : 200);
    await show(page, mock, '', { statusOf });
    assert.equal((await legend(page)).at(-1), 'others 1.4 GiB');
    assert.deepEqual(await measured(page, 0), [40, 15, 10, 35]);
    assert.equal(await page.locator('.notice').count(), 0);
  },

  async 'the chart has the largest rows although the table has others'(page, mock) {
    await show(page, mock, 'sort=series', { rowsMax: 2 });
    assert.deepEqual(await column(page, 2), ['build_info', 'go_goroutines']);
    await legend(page);
    assert.deepEqual(await measured(page, 0), [40, 20, 15, 10, 8, 7]);
  },

  async 'each share has its number'(page, mock) {
    await show(page, mock, '');
    const shares = (await column(page, 6)).map((text) => text.trim());
    assert.deepEqual(shares, ['40%', '20%', '15%', '10%', '8%', '4%', '3%']);
  },

  async 'a preview says what the rule cannot remove, and since when nothing read'(page, mock) {
    const search = 'tenant=a&selector={job="api"}&rule=7d';
    const notes = ['Retention spares adopted blocks: run granary bucket own.', MARKUP];
    assert.match(await show(page, mock, search, { notes }), /these metrics: none in 9 days/);
    assert.deepEqual(await page.locator('.saving .notice li').allInnerTexts(), notes);
    await legend(page);
    await checkAccess(page, 'preview');
    await look(page, 'usage-notes');
    for (const notes of [undefined, []]) {
      assert.match(await show(page, mock, search, { notes }), /would save 1 MiB/);
      assert.equal(await page.locator('.notice').count(), 0);
    }
  },
};

await runOnMock('/metrics/granary', {}, cases);
