// The views below a prefix, with sizes and troubles that real nodes take too long to get into.
import assert from 'node:assert/strict';
import { viewRoutes } from './mock-views.mjs';
import { runOnMock } from './run-on-mock.mjs';
import { checkAccess, follow, look, MARKUP, open, shown } from './views.mjs';
import { tenantNames, tiles, VIEWS } from './views.mjs';

const lastAsked = (mock, route) => mock.asked.findLast(({ path }) => path.endsWith(route)).params;
const addressOf = async (link) => new URL(await link.evaluate((a) => a.href)).searchParams;

const cells = async (row) => (await row.locator('td').allInnerTexts()).map((text) => text.trim());

/** Runs steps while a route gives other responses. `respond` also gets the usual one. */
async function withRoute(mock, route, respond, steps) {
  const usual = mock.routes[route];
  mock.routes[route] = (params) => respond(params, usual(params)[1]);
  await steps();
  mock.routes[route] = usual;
}

const cases = {
  async 'large views open, and markup stays text'(page, { base }) {
    // The first page of a browser also pays for its start.
    await page.goto(`${base}/graph`);
    for (const view of [...VIEWS, 'blocks?tenant=team-0001']) {
      await page.goto(`${base}/${view}`);
      const ms = await page.evaluate(async () => {
        const frame = () => new Promise(requestAnimationFrame);
        while (!document.querySelector('.tile')) await frame();
        await frame();
        return performance.now();
      });
      console.log(`${view}: painted after ${Math.round(ms)} ms (2,000 tenants, 100,000 blocks)`);
      assert.ok((await shown(page)).includes(MARKUP));
      await look(page, `large-${view.replace(/\W.*/, '-of-tenant')}`);
    }
  },

  async 'the cluster shows its troubles, the worst first'(page, { base }) {
    const text = await open(page, `${base}/cluster`);
    const { Writes, 'Live nodes': live, 'Can lose': spare } = await tiles(page);
    assert.deepEqual([Writes, live, spare], ['refused', '6 of 8', '0 disks']);
    assert.match(text, /hashrings file is not in effect yet\ngranary-2 has another file/);
    assert.match(text, /limits file differs\n.*77aa01 on granary-2/);
    assert.doesNotMatch(text, /users file/);
    assert.match(text, /17 blocks left to upload/);
    assert.match(text, /hashring-0 refuses writes[^]*accept-loss hashring-0[^]*default accepts/);
    assert.match(text, /draining\nstep 1 of 2: waiting for uploads from granary-3/);
    assert.match(text, /without a hashring[^]*query-0/);
  },

  async 'the warnings of the status stand above the figures'(page, { base }) {
    const text = await open(page, `${base}/cluster`);
    assert.match(text, /granary-2 cannot reach granary-1[^]*is 40s behind[^]*Live nodes/);
  },

  async 'nodes show their memory and disk, if they report them'(page, mock) {
    const used = async (name) => {
      const row = page.locator('.nodes tr', { hasText: `${name}.granary` });
      await row.locator('.resource', { hasNotText: '…' }).first().waitFor();
      return (await cells(row)).slice(5, 7);
    };
    const none = ['no data', 'no data'];
    await open(page, `${mock.base}/cluster`);
    assert.deepEqual(await used('granary-0'), ['2 GiB of 8 GiB', '30 GiB, 90 GiB free']);
    assert.deepEqual(await used('query-0'), ['2 GiB', '30 GiB']);
    assert.deepEqual([await used('granary-3'), await used('hard-1')], [none, none]);
    assert.deepEqual(await page.locator('.resource span.warn').allInnerTexts(), ['7 GiB']);
    assert.deepEqual(await page.locator('.resource span.bad').allInnerTexts(), ['30 GiB']);
    const bars = page.locator('.nodes tr', { hasText: 'granary-0' }).locator('.meter div');
    const widths = await bars.evaluateAll((all) => all.map((bar) => bar.style.width));
    assert.deepEqual(widths, ['25%', '25%']);
    await checkAccess(page, 'resources');
    await look(page, 'resources');
    const route = '/api/v1/granary/status';
    const [, earlier] = mock.routes[route](new URLSearchParams());
    for (const response of [[200, earlier], [503, {}]]) {
      const respond = (params) => (params.has('resources') ? response : [200, earlier]);
      await withRoute(mock, route, respond, async () => {
        await open(page, `${mock.base}/cluster`);
        assert.deepEqual(await used('granary-0'), none);
        assert.equal((await tiles(page))['Live nodes'], '6 of 8');
      });
    }
  },

  async 'tenants show their stored bytes and a trend, also beyond the first 200'(page, mock) {
    const [day, gib] = [86_400_000, 2 ** 30];
    const now = Date.now() - 3 * 3_600_000;
    const span = (from, to, bytes) => ({ from_ms: now - from * day, to_ms: now - to * day, bytes });
    const own = {
      // Its daily bytes tripled a week ago.
      'team-1999': { bytes: 90 * gib, spans: [span(28, 7, 21 * gib), span(7, 0, 21 * gib)] },
      'team-1998': { bytes: 8 * gib, spans: [span(2, 0, 8 * gib)], from_ms: now - 2 * day },
    };
    const respond = (params, usual) => {
      const tenants = usual.tenants
        .filter(({ tenant }) => tenant !== 'team-1997')
        .map((row) => ({ ...row, bytes: gib, ...own[row.tenant] }));
      const body = { ...usual, source: 'bucket', totals: { to_ms: now }, tenants };
      return [params.get('limit') > 200 ? 400 : 200, body];
    };
    const row = (name) => page.locator('.tenants tr', { hasText: name });
    const stored = async (name) => (await cells(row(name))).slice(4, 6);
    await withRoute(mock, '/api/v1/granary/blocks', respond, async () => {
      await open(page, `${mock.base}/tenants`);
      await page.locator('.tenants[aria-busy=false]').waitFor();
      assert.equal((await tiles(page))['Stored'], '2 TiB');
      assert.deepEqual(await stored('team-1999'), ['90 GiB', '2 GiB']);
      assert.deepEqual(await stored('team-1998'), ['8 GiB', '4 GiB']);
      assert.deepEqual(await stored('team-1997'), ['0 B', 'no blocks']);
      const heights = await row('team-1999')
        .locator('.trend div')
        .evaluateAll((all) => all.map((bar) => Math.round(parseFloat(bar.style.height))));
      assert.deepEqual(heights, [...Array(7).fill(33), ...Array(7).fill(100)]);
      await page.getByLabel('Sort').selectOption('bytes');
      assert.deepEqual((await tenantNames(page)).slice(0, 2), ['team-1999', 'team-1998']);
      await page.getByLabel('Find tenants').fill('team-199');
      assert.equal((await tiles(page))['Stored'], '105 GiB');
      await checkAccess(page, 'stored');
      await look(page, 'stored');
    });
  },

  async 'tenants are shown although their stored bytes are unknown'(page, mock) {
    const fail = () => [503, { error: MARKUP }];
    await withRoute(mock, '/api/v1/granary/blocks', fail, async () => {
      await open(page, `${mock.base}/tenants`);
      await page.getByText(`The stored bytes are unknown: ${MARKUP}`).waitFor();
      assert.equal((await tiles(page))['Stored'], '?');
      assert.equal((await tenantNames(page))[0], 'team-1500');
    });
    await page.getByRole('button', { name: 'Refresh' }).click();
    await page.locator('.trend').first().waitFor();
  },

  async 'growth counts the series that have ended but are still in memory'(page, { base }) {
    await open(page, `${base}/cardinality`);
    const metrics = await page.locator('.metrics[aria-busy=false]').innerText();
    assert.match(metrics, /_2_seconds_bucket\s+300,000\s+184\s+\+299,800\s+\+299,800/);
    assert.match(metrics, /_3_seconds_bucket\s+225,000\s+0\s+\+225,000\s+\+225,000/);
  },

  async 'a range query runs again as a graph'(page, { base }) {
    await open(page, `${base}/queries`);
    const link = await addressOf(page.getByRole('link', { name: 'Run again' }).first());
    const found = ['tab', 'range_input', 'step_input'].map((name) => link.get(`g0.${name}`));
    assert.deepEqual(found, ['0', '1d', '60']);
  },

  async 'a flag shows its size in a readable unit'(page, { base }) {
    assert.match(await open(page, `${base}/flags`), /23.5 GiB \(24681188KiB\)/);
  },

  async 'the worst tenant is on top, and the address keeps the list'(page, { base }) {
    await open(page, `${base}/tenants`);
    const worst = ['team-1500', 'team-0700', 'team-0900', 'team-0003', 'team-1999'];
    assert.deepEqual((await tenantNames(page)).slice(0, 5), worst);
    await page.getByLabel('Sort').selectOption('name');
    await page.getByLabel('Find tenants').fill('team-15');
    await page.getByRole('button', { name: 'Next' }).click();
    assert.match(page.url(), /tenants\?sort=name&search=team-15&page=2$/);
    await page.reload();
    assert.match(await shown(page), /51–100 of 100/);
    assert.equal((await tenantNames(page))[0], 'team-1550');
    await page.goBack();
    const own = await follow(page, page.getByRole('link', { name: '1 more reason' }));
    assert.match(own, /head_series_limit[^]*timeout[^]*too_old/);
  },

  async 'a query leads to its panel, and a failed cancellation says why'(page, mock) {
    await open(page, `${mock.base}/queries`);
    assert.equal((await tiles(page))['Waiting for a slot'], '2');
    assert.equal(await page.getByRole('button', { name: 'Cancel' }).count(), 19, 'one is a rule');
    await page.getByRole('button', { name: 'Cancel' }).first().click();
    await page.getByText(`no such query ${MARKUP}`).waitFor();
    await follow(page, page.getByRole('link', { name: 'k8s-pods, panel 4' }).first());
    assert.equal(lastAsked(mock, 'top_queries').get('panel'), '4');
  },

  async 'cardinality shows growth and reads, and links to queries'(page, mock) {
    await open(page, `${mock.base}/cardinality?tenant=a`);
    const metrics = await page.locator('.metrics[aria-busy=false]').innerText();
    assert.match(metrics, /my.metric\s+900,000\s+900,000\s+\+1,000\s+\+24,000\s+10 min ago, by a rule/);
    assert.match(metrics, /_1_seconds_bucket\s+450,000\s+450,000\s+no change\s+no change\s+not read/);
    assert.equal(lastAsked(mock, 'query').get('count_as_read'), 'false');
    await follow(page, page.getByRole('link', { name: 'my.metric' }));
    assert.equal(lastAsked(mock, 'tsdb').get('match[]'), '{"my.metric"}');
    const metric = await addressOf(page.getByRole('link', { name: 'my.metric' }));
    assert.equal(metric.get('g0.expr'), 'count by (job) (last_over_time({"my.metric"}[3h]))');
    assert.equal(metric.get('g0.tenant'), 'a');
    const pair = await addressOf(page.getByRole('link', { name: 'path=' }));
    assert.ok(pair.get('g0.expr').includes(`{path="a=\\"b\\"${MARKUP}"}`));
  },

  async 'a span leads to its blocks'(page, mock) {
    await open(page, `${mock.base}/blocks?page=2&range=30d`);
    assert.equal((await tenantNames(page))[0], 'team-0025');
    const days = (Date.now() - lastAsked(mock, 'blocks').get('from_ms')) / 86_400_000;
    assert.equal(Math.round(days), 30);
    const text = await follow(page, page.locator('.lane').first());
    assert.match(text, /100,000 blocks\s+These are the newest 1,000/);
    const asked = lastAsked(mock, 'blocks');
    assert.equal(asked.get('tenant'), 'team-0025');
    assert.equal(asked.get('to_ms') - asked.get('from_ms'), 40 * 3_600_000);
    await open(page, `${mock.base}/blocks?page=999`);
    await page.getByText('1,976–2,000 of 2,000').waitFor();
  },

  async 'old data is marked as stale, and never stands for another tenant'(page, mock) {
    const route = '/api/v1/status/tsdb';
    const good = mock.routes[route];
    await open(page, `${mock.base}/cardinality?tenant=a`);
    mock.routes[route] = () => [503, { error: MARKUP }];
    await page.getByRole('button', { name: 'Refresh' }).click();
    await page.getByText('Stale: as of').waitFor();
    assert.equal((await tiles(page))['Series in memory'], '4,000,000');
    await page.getByLabel('Tenant').fill('b');
    await page.keyboard.press('Enter');
    await page.getByText('Error (HTTP 503)').waitFor();
    assert.ok((await shown(page)).includes(MARKUP));
    assert.deepEqual(await tiles(page), {});
    mock.routes[route] = good;
    await page.getByRole('button', { name: 'Refresh' }).click();
    await page.locator('.notice.error').waitFor({ state: 'detached' });
    assert.equal(lastAsked(mock, 'tsdb').get('tenant'), 'b');
  },
};

await runOnMock('/metrics/granary', viewRoutes(), cases);
