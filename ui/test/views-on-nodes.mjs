// The views of three real nodes, healthy and with two dead, for an operator and a tenant's user:
// node test/views-on-nodes.mjs path/to/granary
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { needChromium, rows, withPage } from './browser.mjs';
import { ask, OPERATOR, PASSWORD, until, withNodes, write } from './nodes.mjs';
import { follow, look, MARKUP, open, shown, tenantNames, tiles, useFreshPage, VIEWS } from './views.mjs';

const HOUR_MS = 3_600_000;
// So that old samples are in the bucket within seconds.
const FLAGS = [
  '--tsdb.window-grace=2s',
  '--tsdb.late-part-interval=1s',
  '--sync-block-duration=1s',
];
const CLUSTER = {
  specs: [
    { name: 'granary-1', flags: FLAGS },
    { name: 'granary-2', flags: FLAGS },
    // The survivor, so that each view is tested with and without a prefix.
    { name: 'granary-3', flags: FLAGS, prefix: '/metrics/granary' },
  ],
  limits: `write:
  tenants:
    team-a: {head_series_limit: 1000, ingestion_rate: 5000}
    team-b: {head_series_limit: 1000, max_label_value_length: 40}
`,
};

// An endpoint that hangs up.
const store = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1').unref();
await once(store, 'listening');
const ENDPOINT = `127.0.0.1:${store.address().port}`;

// A node of its own: the results of rules would change what the other views count.
const RULER = {
  specs: [
    {
      name: 'granary-1',
      flags: ['--eval-interval=5s', '--receive.replication-factor=1', `--endpoint=edge=${ENDPOINT}`],
      prefix: '/metrics/granary',
    },
  ],
  limits: 'write: {}',
  rules: {
    'team-a': `groups:
- name: of-a
  rules:
  - {record: broken, expr: 'vector(1) * on () (absent(a{b="c"}) or vector(2))'}
  - {alert: Soon, expr: vector(2), for: 1h}
  - {alert: Always, expr: vector(7), annotations: {summary: '${MARKUP} {{ $value }}'}}
`,
    'team-b': 'groups: [{name: of-b, rules: [{alert: SecretOfB, expr: vector(1)}]}]',
  },
};

function series(metric, count) {
  return Array.from({ length: count }, (_, at) => ({ __name__: metric, job: 'web', pod: `${at}` }));
}

/** Gives both tenants blocks and series in memory, and `team-b` a refusal. */
async function fill(node) {
  const now = Date.now();
  const window = now - (now % (2 * HOUR_MS)) - 6 * HOUR_MS;
  for (const tenant of ['team-a', 'team-b']) {
    assert.equal(await write(node, tenant, series('old', 1), [window, window + HOUR_MS]), 204);
  }
  // The later sample keeps the series in memory if a window ends during the test.
  const times = [now, now + 300_000];
  const marked = series('up', 9).map((labels) => ({ ...labels, path: MARKUP }));
  assert.equal(
    await write(node, 'team-a', [...series('requests_total', 20), ...marked], times),
    204,
  );
  assert.equal(await write(node, 'team-b', series('secret_of_b', 5), times), 204);
  assert.equal(await write(node, 'team-b', [{ __name__: 'up', path: MARKUP.repeat(2) }]), 400);
  await until('the bucket has both copies of the old samples', async () => {
    return (await ask(node, 'api/v1/granary/blocks')).totals.blocks >= 4;
  });
}

async function healthyForOperator(page, base) {
  await page.goto(`${base}/`);
  const go = async (view) => {
    const text = await follow(page, page.getByRole('navigation').getByRole('link', { name: view }));
    assert.equal(await page.locator('.notice').count(), 0, text);
    await look(page, `healthy-${view.toLowerCase()}`);
    return text;
  };

  assert.match(await go('Cluster'), /granary-1 \(this node\)[^]*granary-2[^]*granary-3/);
  const cluster = await tiles(page);
  assert.equal(cluster['Writes'], 'accepted');
  assert.equal(cluster['Live nodes'], '3 of 3');
  assert.equal(cluster['Can lose'], '1 disk');
  await page.locator('.resource', { hasText: 'free' }).nth(2).waitFor();
  for (const row of await page.locator('.nodes tr').all()) {
    const [memory, disk] = await row.locator('.resource').allInnerTexts();
    assert.match(memory, /^[1-9][\d.,]* [MG]iB/);
    assert.match(disk, /^[1-9][\d.,]* ([KMG]i)?B, [\d.,]+ [MGT]iB free/);
  }
  await look(page, 'healthy-cluster');

  const tenants = await go('Tenants');
  assert.deepEqual(await tenantNames(page), ['team-b', 'team-a']);
  assert.match(tenants, /1 sample rejected: max_label_value_length[^]*team-a[^]*\d+ of 1,000/);
  await page.locator('.tenants[aria-busy=false]').waitFor();
  const stored = await page.locator('[data-name=Stored]').allInnerTexts();
  assert.match(stored.join(';'), /^[1-9][\d.,]* (Ki)?B;[1-9][\d.,]* (Ki)?B$/);
  assert.equal(await page.locator('.trend').count(), 2);

  await go('Blocks');
  assert.deepEqual((await tenantNames(page)).sort(), ['team-a', 'team-b']);
  assert.ok((await tiles(page))['Blocks in the bucket'] >= 4);
  await follow(page, page.locator('.lane').first(), { position: { x: 5, y: 5 } });
  assert.equal(await page.locator('.singles tr').count(), 2);
  await look(page, 'healthy-blocks-of-tenant');

  assert.match(await go('Cardinality'), /requests_total\s+20\s[^]*secret_of_b\s+5\s/);
  const ofTenant = await follow(page, page.getByRole('link', { name: 'team-a' }));
  assert.doesNotMatch(ofTenant, /secret_of_b/);
  const metrics = await page.locator('.metrics[aria-busy=false]').innerText();
  assert.match(metrics, /requests_total\s+20\s+20\s+\+20\s+\+20\s+not read/);
  const ofMetric = await follow(page, page.getByRole('link', { name: 'up', exact: true }));
  assert.doesNotMatch(ofMetric, /requests_total/);
  assert.equal((await tiles(page))['Series in memory'], '9');
  await page.getByRole('link', { name: `path=${MARKUP}` }).click();
  assert.deepEqual(await rows(page), [['up', '9']]);
}

/** The page of one node cancels a query that runs on another. */
async function cancelQuery(page, base, other) {
  const query = `stddev_over_time(vector(time())[30d:1s]) # ${MARKUP}`;
  const body = new URLSearchParams({ query, tenant: 'team-a', start: 0, end: 11_000, step: 1 });
  const headers = { ...OPERATOR, 'x-dashboard-uid': 'pods', 'x-panel-id': '7' };
  const running = fetch(`${other.base}/api/v1/query_range`, { method: 'POST', headers, body });
  const active = 'api/v1/status/active_queries?dashboard=pods';
  await until('the query runs', async () => (await ask(other, active)).total);
  const text = await open(page, `${base}/queries?dashboard=pods`);
  assert.ok(text.includes(query) && text.includes('user ops'), text);
  await page.getByRole('button', { name: 'Cancel' }).click();
  assert.equal((await (await running).json()).error, 'the query was canceled by team-a');
  await page.getByText('No query is running').waitFor();
}

async function onlyOwn(page, base, state) {
  const texts = {};
  for (const view of VIEWS) {
    texts[view] = await open(page, `${base}/${view}`);
    assert.doesNotMatch(texts[view], /team-b|secret_of_b/);
    assert.equal(await page.locator('.notice.error').count(), 0, texts[view]);
    await look(page, `${state}-user-${view}`);
  }
  assert.match(texts.cluster, /Only operators see nodes/);
  assert.match(texts.tenants, /team-a[^]*of 1,000/);
  assert.match(texts.cardinality, /requests_total/);
  assert.match(texts.blocks, /team-a\n[2-9] blocks/);
  assert.doesNotMatch(texts.cluster + texts.tenants + texts.blocks, /granary-\d/);
  return texts;
}

async function healthyForUser(page, base) {
  assert.match(await open(page, `${base}/flags`), /Flags are not shown/);
  const texts = await onlyOwn(page, base, 'healthy');
  assert.match(texts.cluster, /Writes\naccepted/);
  await open(page, `${base}/tenants`);
  await page.locator('.trend').waitFor();
  assert.equal((await tiles(page))['Stored'], await page.locator('[data-name=Stored]').innerText());
  for (const view of VIEWS.slice(1)) {
    assert.match(await open(page, `${base}/${view}?tenant=team-b`), /Error \(HTTP 403\)/);
  }
}

async function brokenForOperator(page, base) {
  // This view was open while the nodes died.
  await page.getByText('granary-3 does not know which nodes are live').waitFor();
  const cluster = await tiles(page);
  assert.equal(cluster['Writes'], 'refused');
  assert.equal(cluster['Live nodes'], '? of 3');
  assert.equal(await page.getByText('unknown', { exact: true }).count(), 2);
  await page.locator('.resource', { hasText: 'no data' }).nth(3).waitFor();
  await page.locator('.readiness.not-ready').waitFor();
  await look(page, 'broken-cluster');
  for (const view of VIEWS.slice(1)) {
    const text = await open(page, `${base}/${view}`);
    assert.match(text, view === 'queries' ? /incomplete/ : /incomplete[^]*team-a/);
    if (view !== 'cardinality') assert.match(text, /No data from 2 nodes \(granary-\d, granary-\d\)/);
    await look(page, `broken-${view}`);
  }
}

async function brokenForUser(page, base) {
  const texts = await onlyOwn(page, base, 'broken');
  assert.match(texts.cluster, /Writes\nmay be refused/);
  for (const view of VIEWS.slice(1)) assert.match(texts[view], /incomplete/);
}

async function scenario(nodes, operator, user) {
  const [first, second, survivor] = nodes;
  await fill(first);
  await healthyForOperator(operator, first.base);
  await healthyForUser(user, second.base);
  await cancelQuery(user, second.base, first);
  console.log('ok: the views of a healthy cluster');
  await open(operator, `${survivor.base}/cluster`);
  await open(user, `${first.base}/tenants`);

  await Promise.all([first.kill(), second.kill()]);
  await user.getByRole('button', { name: 'Refresh' }).click();
  await user.getByText('Stale: as of').waitFor();
  assert.match(await shown(user), /The node did not respond[^]*team-a/);
  await look(user, 'unreachable-tenants');
  await brokenForOperator(operator, survivor.base);
  await brokenForUser(user, survivor.base);
  console.log('ok: the views with two nodes dead, below a prefix');
}

async function alerts({ base }, operator, user) {
  await until('all rules are evaluated', async () => {
    const { groups } = (await ask({ base }, 'api/v1/rules')).data;
    return groups.filter(({ rules }) => rules.at(-1).state === 'firing').length === 2;
  });
  assert.match(await open(operator, `${base}/alerts`), /These alerts are not being sent[^]*SecretOfB/);
  const text = await open(user, `${base}/alerts`);
  const expected = ['Always firing', 'Soon pending', 'broken failingrecording'];
  assert.deepEqual(await user.locator('.rule h2').allInnerTexts(), expected);
  assert.ok(text.includes(`summary: ${MARKUP} 7`), text);
  assert.match(text, /of-a · every 5s[^]*many-to-many/);
  await user.getByRole('link', { name: 'vector(7)' }).click();
  assert.equal((await rows(user))[0][1], '7');
  assert.match(await open(user, `${base}/alerts?tenant=team-b`), /Error \(HTTP 403\)/);
  console.log('ok: the alerts of real rules, below a prefix');
  await open(operator, `${base}/cluster`);
  assert.match(await operator.locator('.endpoints tr').innerText(), new RegExp(`${ENDPOINT}\\s+down\\s+edge`));
  await look(operator, 'endpoints');
  console.log('ok: an endpoint that is down');
}

function withLogin(nodes, username, steps) {
  const options = { colorScheme: 'light', httpCredentials: { username, password: PASSWORD } };
  const bases = nodes.map((node) => node.base);
  return withPage(bases, options, async (page) => {
    await useFreshPage(page);
    await steps(page);
  });
}

needChromium();
await withNodes(process.argv[2], CLUSTER, (nodes) =>
  withLogin(nodes, 'ops', (operator) =>
    withLogin(nodes, 'team-a', (user) => scenario(nodes, operator, user)),
  ),
);
await withNodes(process.argv[2], RULER, (nodes) =>
  withLogin(nodes, 'ops', (operator) =>
    withLogin(nodes, 'team-a', (user) => alerts(nodes[0], operator, user)),
  ),
);
