// Two real nodes with a real OIDC provider: Chromium, `granary login` and Prometheus log in, and
// then the provider changes its key and goes down:
// [OUTAGE_S=600] node test/single-sign-on.mjs path/to/granary
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { needChromium, rows, withBrowser, withPage } from './browser.mjs';
import { ask, freePorts, until, withNodes, write } from './nodes.mjs';
import { CLIENT_SECRET, IdentityProvider } from './provider.mjs';

const OUTAGE_MS = 1000 * Number(process.env.OUTAGE_S ?? 12);
const program = path.resolve(process.argv[2]);
const folder = mkdtempSync(path.join(tmpdir(), 'granary-login-'));
const [providerPort, prometheusPort] = await freePorts(2);
const provider = new IdentityProvider(providerPort);

function issuers(base) {
  provider.site = base;
  writeFileSync(path.join(folder, 'client-secret'), `${CLIENT_SECRET}\n`);
  return `issuers:
- name: sso
  issuer: ${provider.url}
  audiences: [granary]
  login:
    external_url: ${base}
    client_id: granary
    client_secret_file: ${folder}/client-secret
    cookie_secret_file: secret
  rules:
  - {name: teams, tenants_from: {claim: groups, regex: '/(team-[^/]+)(?:/.*)?'}, permissions: [read]}
  - {name: shop, claims: {groups: /shop}, tenants: [shared], permissions: [read], selectors: ['{app="shop"}']}
  - {name: senders, claims: {client_id: prometheus}, tenants: [scraped], permissions: [write]}
`;
}

async function atProvider(page, user) {
  await page.getByLabel('User').fill(user);
  await page.getByRole('button', { name: 'Sign in' }).click();
}

async function inBrowser(first, second) {
  await withPage([first.base, second.base, provider.url], {}, async (page) => {
    const address = `${first.base}/graph?g0.expr=sold&g0.tab=1`;
    await page.goto(address);
    await page.getByRole('button', { name: 'Log in' }).click();
    await atProvider(page, 'ann');
    await page.waitForURL(/g0\.expr=sold/);
    const series = (await rows(page)).map(([name]) => name.replace(/\s/g, ''));
    assert.deepEqual(series, [
      'sold{app="bank",tenant_id="team-a"}',
      'sold{app="shop",tenant_id="shared"}',
    ]);
    await page.getByText('sso:ann@example.org (restricted)').click();
    assert.match(await page.locator('.account-card').innerText(), /rule shop\s+read\s+shared\s+{app="shop"}/);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/account.png` });

    for (const view of ['alerts', 'cardinality', 'tenants', 'queries', 'blocks']) {
      await page.goto(`${first.base}/${view}`);
      await page.getByText('only some series are left out').waitFor();
    }
    await page.getByText('sso:ann@example.org (restricted)').click();

    const [cookie] = (await page.context().cookies()).filter((it) => it.name.startsWith('granary'));
    assert.deepEqual([cookie.name, cookie.httpOnly, cookie.sameSite], ['granary_session', true, 'Lax']);
    const other = await page.request.get(`${second.base}/api/v1/granary/whoami`, {
      headers: { cookie: `${cookie.name}=${cookie.value}` },
    });
    assert.equal((await other.json()).user, 'sso:ann@example.org', 'the other node accepts it');

    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.getByRole('button', { name: 'Log in' }).click();
    await atProvider(page, 'stranger');
    await page.getByText('no rule of issuer sso gives user sso:stranger@example.org').waitFor();
    await page.getByText('login.scopes').waitFor();
    await page.getByRole('link', { name: 'Use another account' }).click();
    await atProvider(page, 'bob');
    await page.getByText('sso:bob@example.org').click();
    assert.match(await page.locator('.account-card').innerText(), /rule teams\s+read\s+team-b\s+all/);

    appendFileSync(path.join(path.dirname(first.log), 'users.yml'), '  refused_users: [bob]\n');
    await until('the session is refused', async () => {
      return (await page.request.get(`${first.base}/api/v1/labels`)).status() === 401;
    });
    await page.reload();
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByText('sso:bob@example.org is in refused_users').waitFor();
    await page.getByRole('link', { name: 'Log out of the identity provider' }).waitFor();
    for (const { log } of [first, second]) {
      assert.ok(!readFileSync(log, 'utf8').includes(cookie.value.slice(20, 60)), 'a log has the cookie');
    }
  });
  console.log('ok Chromium logs in and out');
}

async function inTerminal(node) {
  const options = { env: { ...process.env, XDG_CONFIG_HOME: folder }, encoding: 'utf8', stdio: 'pipe' };
  const run = (command) => execFileSync(program, [command, `--node=${node.base}`], options);
  const login = spawn(program, ['login', `--node=${node.base}`], options);
  const ended = once(login, 'exit');
  let address;
  for await (const line of createInterface(login.stderr)) {
    address = /http\S+/.exec(line)?.[0];
    if (address) break;
  }
  await withPage([address, provider.url], {}, async (page) => {
    await page.goto(address);
    await atProvider(page, 'stranger');
    await page.getByRole('link', { name: 'Use another account' }).click();
    await atProvider(page, 'ann');
    const code = (await page.getByText('Paste this code').innerText()).trim().split('\n').at(-1);
    const body = new URLSearchParams({ code, verifier: 'of another command' });
    const stolen = await fetch(`${node.base}/api/v1/granary/session`, { method: 'POST', body });
    assert.equal(stolen.status, 400);
    login.stdin.end(`${code}\n`);
  });
  assert.deepEqual(await ended, [0, null]);
  assert.match(run('whoami'), /sso:ann@example.org[^]*rule teams +read +team-a +all/);
  run('logout');
  assert.throws(() => run('whoami'), /status 401/);
  console.log('ok granary login, whoami and logout');
}

async function asScript(node) {
  const file = path.join(folder, 'script.yml');
  function whoami(secret) {
    writeFileSync(file, `oauth2: {client_id: script, ${secret}, token_url: '${provider.url}/token'}`);
    return promisify(execFile)(program, ['whoami', `--node=${node.base}`, `--http.config.file=${file}`]);
  }
  assert.match((await whoami('client_secret_file: client-secret')).stdout, /sso:script/);
  await assert.rejects(whoami('client_secret: wrong'), /oauth2: no token from .*invalid_client/);
  console.log('ok a command fetches its token with oauth2');
}

function startPrometheus(node) {
  const oauth2 = { client_id: 'prometheus', client_secret: CLIENT_SECRET, token_url: `${provider.url}/token` };
  const config = {
    global: { scrape_interval: '1s' },
    scrape_configs: [{
      job_name: 'self',
      static_configs: [{ targets: [`127.0.0.1:${prometheusPort}`] }],
      metric_relabel_configs: [{ action: 'drop' }],
    }],
    remote_write: [{ url: node.receive, oauth2, queue_config: { batch_send_deadline: '1s' } }],
  };
  writeFileSync(path.join(folder, 'prometheus.yml'), JSON.stringify(config));
  const log = openSync(path.join(folder, 'prometheus.log'), 'w');
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=data'];
  return spawn('prometheus', [...flags, `--web.listen-address=127.0.0.1:${prometheusPort}`], {
    cwd: folder,
    stdio: ['ignore', log, log],
  });
}

async function withPrometheus(node) {
  const samples = ({ data }) => data.result[0]?.values ?? [];
  const stored = async (endS) => samples(await ask(node, `api/v1/query?query=up[1h]&time=${endS}`));
  const caughtUp = async () => {
    const nowS = Date.now() / 1000;
    await until('new samples arrive', async () => (await stored(nowS + 600)).at(-1)?.[0] > nowS);
    return nowS;
  };
  await caughtUp();
  // Prometheus needs a new token every few seconds, so the next one has the new key.
  await provider.stop();
  await provider.start();
  const issued = provider.issued;
  await until('Prometheus has a token with the new key', async () => provider.issued > issued);
  await caughtUp();
  await provider.stop();
  await sleep(OUTAGE_MS);
  await provider.start();
  const endS = await caughtUp();
  const own = await fetch(`http://127.0.0.1:${prometheusPort}/api/v1/query?query=up[1h]&time=${endS}`);
  const scraped = samples(await own.json());
  assert.ok(scraped.length > OUTAGE_MS / 2000);
  assert.deepEqual(await stored(endS), scraped);
  console.log(`ok all ${scraped.length} samples outlast two new keys and ${OUTAGE_MS / 1000} s without the provider`);
}

needChromium();
const reload = '--debug.reload-interval=1s';
const specs = [
  { name: 'granary-1', prefix: '/metrics/granary', flags: [reload, '--query.enforce-tenancy'] },
  { name: 'granary-2', flags: [reload] },
];
let prometheus = null;
try {
  await withNodes(program, { specs, limits: 'write: {}', moreUsers: issuers }, async ([first, second]) => {
    await provider.start();
    prometheus = startPrometheus(second);
    await write(first, 'team-a', [{ __name__: 'sold', app: 'bank' }]);
    await write(first, 'team-b', [{ __name__: 'sold', app: 'shop' }]);
    await write(first, 'shared', ['shop', 'bank'].map((app) => ({ __name__: 'sold', app })));
    await until('the node has found the provider', async () => {
      return (await fetch(`${first.base}/login`, { redirect: 'manual' })).status === 302;
    });
    await withBrowser(async () => {
      await inBrowser(first, second);
      await inTerminal(second);
    });
    await asScript(second);
    await withPrometheus(second);
  });
} finally {
  if (prometheus?.kill('SIGKILL')) await once(prometheus, 'exit');
  await provider.stop();
  rmSync(folder, { recursive: true, force: true });
}
