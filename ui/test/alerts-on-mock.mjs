// The view Alerts below a prefix, with more rules and troubles than real nodes have in a test.
import assert from 'node:assert/strict';
import { QUERY, ruleRoutes, RUNBOOK, SCRIPT_LINK } from './mock-rules.mjs';
import { runOnMock } from './run-on-mock.mjs';
import { follow, look, MARKUP, open, shown, tiles } from './views.mjs';

const headings = (page) => page.locator('.rule h2').allInnerTexts();

async function find(page, text) {
  await page.getByLabel('Find rules').fill(text);
  return shown(page);
}

const cases = {
  async 'firing rules come first, then pending and failing ones'(page, { base }) {
    await page.goto(`${base}/graph`);
    const began = Date.now();
    const text = await follow(page, page.getByRole('link', { name: 'Alerts' }));
    console.log(`alerts: shown after ${Date.now() - began} ms (100 tenants with 234 rules each)`);
    assert.deepEqual((await headings(page)).slice(0, 4), [
      'TargetDown firingpending',
      `${MARKUP} pending`,
      'job:requests_2_0:rate5m failingrecording',
      'Alert0x0 unknown',
    ]);
    assert.deepEqual(await tiles(page), {
      'Firing alerts': '2,000',
      'Pending alerts': '2',
      'Failing rules': '1',
      Rules: '23,400',
    });
    assert.match(text, /may be incomplete\n.* did not answer/);
    assert.match(text, /team-90 · \S+ · group-5 · every 30s on granary-2 · last 2.* · for 5m/);
    assert.match(text, /firing active since 2.*, value 0.25 {instance="web-1", path=/);
    assert.ok(text.includes(`many-to-many ${MARKUP}`));
    assert.match(text, /1–50 of 23,400/);
    assert.doesNotMatch(text, /not being sent/);
    await look(page, 'large-alerts');
  },

  async 'groups say why they are behind'(page, { base }) {
    await open(page, `${base}/alerts`);
    await page.getByRole('button', { name: '1 more group' }).click();
    assert.deepEqual(await page.locator('.troubled b').allInnerTexts(), [
      'data was 42 s late, from {prometheus="eu/a"}',
      `waits: a hashring ${MARKUP}`,
      'no evaluator',
      'takes 45 s, longer than its interval',
    ]);
    assert.match(await find(page, 'team-30'), /1 group late[^]*every 30s · not evaluated/);
  },

  async 'state and text narrow the list, and the address keeps them'(page, { base }) {
    await open(page, `${base}/alerts`);
    await page.getByLabel('State').selectOption('pending');
    assert.equal((await headings(page)).length, 2);
    assert.deepEqual(await page.locator('.alert > b').allInnerTexts(), ['pending', 'pending']);
    await page.getByLabel('State').selectOption('recording');
    await find(page, 'REQUESTS_7_');
    await page.getByRole('button', { name: 'Next' }).click();
    assert.match(page.url(), /alerts\?state=recording&search=REQUESTS_7_&page=2$/);
    await page.reload();
    assert.match(await shown(page), /51–100 of 200/);
    assert.match(await find(page, 'TargetDown'), /No rule matches/);
  },

  async 'any one of many alerts can be found'(page, { base }) {
    await open(page, `${base}/alerts?tenant=team-90`);
    await page.getByRole('button', { name: '1,998 more alerts' }).click();
    await page.getByRole('button', { name: '1,948 more alerts' }).waitFor();
    assert.match(await find(page, 'instance="web-1777"'), /web-1777/);
    assert.equal(await page.locator('.alert').count(), 1);
  },

  async 'only web addresses become links, and a rule leads to its query'(page, { base }) {
    const text = await open(page, `${base}/alerts?tenant=team-90&state=firing`);
    assert.ok(text.includes(`link: ${SCRIPT_LINK}`) && text.includes(`summary: ${MARKUP}`));
    const links = await page.locator('.view a').evaluateAll((all) => all.map((a) => a.href));
    assert.deepEqual(new Set(links.filter((link) => !link.startsWith(base))), new Set([RUNBOOK]));
    await page.locator('a.query').click();
    const field = page.getByRole('textbox', { name: /^Expression of panel/ });
    assert.equal(await field.inputValue(), QUERY);
    assert.equal(await page.locator('select[name=tenant]').inputValue(), 'team-90');
  },

  async 'it says what is missing: rules, or an Alertmanager'(page, mock) {
    assert.match(await open(page, `${mock.base}/alerts?tenant=a`), /no rules.*--rule-file/);
    await look(page, 'empty-alerts');
    await page.getByLabel('Tenant').fill('team-10');
    await page.keyboard.press('Enter');
    await page.getByText('These alerts are not being sent').waitFor();
    assert.equal((await tiles(page))['Rules'], '234');
    mock.routes['/api/v1/alertmanagers'] = () => [503, { error: 'not now' }];
    await page.reload();
    assert.match(await shown(page), /many-to-many/);
    assert.equal(await page.locator('.notice').count(), 0);
  },
};

await runOnMock('/rules/granary', ruleRoutes(), cases);
