// The query page on the six nodes of `granary demo`, which BASE_URL names. Arguments select cases.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { editor, needChromium, rows, withBrowser, withPage } from './browser.mjs';
import { until, write } from './nodes.mjs';
import { checkAccess, follow, look, MARKUP, open, shown, tiles, useFreshPage } from './views.mjs';

const BASE = process.env.BASE_URL;
const NATIVE = 'sum(rate(rpc_duration_seconds[5m]))';
const CLASSIC = 'sum by (le) (rate(http_request_duration_seconds_bucket[5m]))';
const BY_JOB = 'sum by (job) (rate(http_requests_total[5m]))';

const button = (page, name) => page.getByRole('button', { name, exact: true });
const param = (page, name) => new URL(page.url()).searchParams.get(`g0.${name}`);
const tooltip = (page) => page.locator('.tooltip').innerText();

/** Opens a panel, by default as a graph, and waits for its result. */
async function show(page, expr, settings = {}) {
  const all = Object.entries({ expr, tab: '0', ...settings });
  await page.goto(`${BASE}/graph?${new URLSearchParams(all.map(([k, v]) => [`g0.${k}`, v]))}`);
  await editor(page).waitFor();
  await page.locator('.chart canvas, .result tbody, .notice').first().waitFor();
  await page.locator('[aria-busy=true]').first().waitFor({ state: 'detached' });
}

async function review(page, name) {
  await checkAccess(page, name);
  await look(page, name);
}

/** The share of the canvas that has a color, at least so opaque. Axes and the grid are gray. */
function colored(page, opacity = 0) {
  return page.locator('.chart canvas').evaluate((canvas, opacity) => {
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    let count = 0;
    for (let at = 0; at < data.length; at += 4) {
      count += data[at + 3] >= opacity && Math.abs(data[at] - data[at + 2]) > 30;
    }
    return count / (data.length / 4);
  }, opacity);
}

/** Whether the top left, top right, bottom left and bottom right of the graph have a color. */
function inkedQuarters(page) {
  return page.locator('.chart canvas').evaluate((canvas) => {
    const [width, height] = [canvas.width * 0.4, canvas.height / 2];
    return [0, height].flatMap((top) =>
      [0, canvas.width - width].map((left) => {
        const { data } = canvas.getContext('2d').getImageData(left, top, width, height);
        // Faint pixels at the edges of text have arbitrary colors.
        const isInk = (red, at) => data[at + 3] === 255 && Math.abs(red - data[at + 2]) > 60;
        return data.some((red, at) => at % 4 === 0 && isInk(red, at));
      }),
    );
  });
}

/** Opens a graph, and returns the labels of its axes. */
async function labelsOf(page, expr, settings) {
  await page.addInitScript(() => {
    window.labels = [];
    CanvasRenderingContext2D.prototype.fillText = (text) => window.labels.push(text);
  });
  await show(page, expr, settings);
  await page.waitForFunction(() => window.labels.length > 0);
  return page.evaluate(() => window.labels);
}

async function tabTo(page, target, key = 'Tab') {
  for (let presses = 0; presses < 60; presses += 1) {
    if (await target.evaluate((element) => element === document.activeElement)) return;
    await page.keyboard.press(key);
  }
  assert.fail(`Tab does not reach ${target}`);
}

/** The editor ignores keys for a moment after it has listed new suggestions. */
async function accept(page, option, expected) {
  await page.getByRole('option', { name: option }).first().waitFor();
  await page.waitForTimeout(200);
  await page.keyboard.press('Tab');
  assert.equal(await editor(page).innerText(), expected);
}

async function exported(page) {
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'Export CSV').click(),
  ]);
  return (await readFile(await download.path(), 'utf8')).trim().split('\r\n');
}

const cases = {
  async 'the editor completes with type and help, lints and formats'(page) {
    await page.goto(`${BASE}/graph`);
    await editor(page).waitFor();
    await checkAccess(page, 'the empty page');
    await page.keyboard.type('sum(process_cp');
    await page.getByRole('option', { name: /process_cpu_seconds_total\s*counter/ }).waitFor();
    await page.waitForTimeout(200);
    await page.keyboard.press('ArrowDown');
    await page.getByText('CPU time that the process has used.').waitFor();
    await review(page, 'completion');
    await page.keyboard.press('Enter');
    await page.keyboard.type('{jo');
    await accept(page, 'job', 'sum(process_cpu_seconds_total{job})');
    await page.keyboard.type('="etc');
    await accept(page, 'etcd', 'sum(process_cpu_seconds_total{job="etcd"})');
    await page.keyboard.press('Enter');
    assert.equal((await rows(page)).length, 1);

    await editor(page).fill('');
    await page.keyboard.type('up{inst');
    await accept(page, 'instance', 'up{instance}');
    await editor(page).fill('');
    await page.keyboard.type('sum by (cod');
    await accept(page, 'code', 'sum by (code)');

    await editor(page).fill('rate(up)');
    await page.locator('.cm-lintRange-error').hover();
    await page.getByText(/expected type matrix/).waitFor();
    await editor(page).fill('sum(up{job = "etcd"})by(job)');
    await button(page, 'Format expression').click();
    await editor(page).getByText('sum by (job) (up{job="etcd"})').waitFor();
  },

  async 'a day of history has a legend that sorts and hides, and stacks'(page) {
    await show(page, BY_JOB, { range_input: '1d' });
    const csv = await exported(page);
    assert.ok(csv.length >= 250 && !csv.slice(2).join().includes(',,'), 'no step is missing');
    const column = csv[0].split(',').indexOf('"{job=""etcd""}"');
    const values = csv.slice(1).map((line) => Number(line.split(',')[column]));
    const figures = [Math.min(...values), Math.max(...values), values.at(-1)];
    const legend = page.getByRole('row', { name: 'etcd' }).locator('.value');
    const shown = (await legend.allInnerTexts()).map(Number);
    assert.deepEqual(
      shown,
      figures.map((value) => Number(value.toPrecision(4))),
    );
    await review(page, 'lines');

    const asLines = await colored(page);
    await button(page, 'Stacked').click();
    await button(page, 'Max').click();
    await page.locator('.legend-line', { hasText: 'etcd' }).click({ modifiers: ['Control'] });
    await page.reload();
    assert.match(await page.locator('.legend-line[aria-pressed=false]').innerText(), /etcd/);
    const maxima = (await page.locator('.legend td:nth-child(3)').allInnerTexts()).map(Number);
    assert.deepEqual(
      maxima,
      [...maxima].sort((a, b) => b - a),
    );
    assert.ok((await colored(page)) > 2 * asLines, 'the areas are filled');
    await review(page, 'stacked');

    const constant = (value) => `label_replace(vector(${value}), "v", "${value}", "", "")`;
    await show(page, [10, 100, -50, -40].map(constant).join(' or '), { stacked: 1 });
    const box = await page.locator('.u-over').boundingBox();
    for (const [share, value] of [
      [0.4, 100],
      [0.87, -50],
    ]) {
      await page.mouse.move(box.x + 99, box.y + share * box.height);
      await page.locator('.tooltip').getByText(`"${value}"`).waitFor();
    }
    await look(page, 'signs');
  },

  async 'native and classic histograms are heatmaps, with exemplars'(page) {
    await show(page, NATIVE, { range_input: '2h' });
    assert.equal(await button(page, 'Heatmap').getAttribute('aria-pressed'), 'true');
    assert.ok((await colored(page)) > 0.3);
    await page.getByRole('switch', { name: 'Exemplars' }).click();
    await page.getByText(/^\d{3} exemplars/).waitFor();
    await review(page, 'heatmap');
    await page.locator('.exemplars summary').click();
    assert.match(await page.locator('.exemplars td').first().innerText(), /trace_id="\w{32}"/);
    await checkAccess(page, 'exemplars');
    await page.locator('.chart').scrollIntoViewIfNeeded();
    const box = await page.locator('.u-over').boundingBox();
    let x = 0;
    await until('the pointer is on an exemplar', async () => {
      x = (x + 15) % box.width;
      await page.mouse.move(box.x + x, box.y + box.height * 0.5);
      return /Exemplar [\d.]+\s+\{trace_id=/.test(await tooltip(page));
    });

    await show(page, `histogram_avg(rate(rpc_duration_seconds[5m]))`, { show_exemplars: 1 });
    const listed = async () => parseInt(await page.locator('.exemplars summary').innerText());
    const ofAll = await listed();
    await page.locator('.legend-line').first().click();
    assert.ok((await listed()) < ofAll / 2, 'hidden series take their exemplars along');
    await show(page, 'vector(1)', { show_exemplars: 1 });
    assert.equal(await page.locator('.notice').count(), 0);

    await show(page, CLASSIC);
    await button(page, 'Show the histograms of this result as a heatmap').click();
    assert.equal(param(page, 'display_mode'), 'heatmap');
    await page.getByRole('application', { name: 'Heatmap of 10 buckets' }).press('End');
    assert.match(await tooltip(page), /from 0 to 0.005/);
    await look(page, 'classic');

    await show(page, NATIVE, { tab: '1' });
    await page.locator('.histogram summary').click();
    assert.doesNotMatch(await page.locator('.histogram').innerText(), /\d{9}/);
    await review(page, 'buckets');
    await page.getByRole('switch', { name: 'Exact values' }).click();
    assert.match(await page.locator('.histogram').innerText(), /\d{12}/);
  },

  async 'a refresh keeps the draft, and downsampling reaches the node'(page) {
    await show(page, 'time()', { tab: '1' });
    const asked = page.waitForRequest((it) => it.postData()?.includes('max_source_resolution=1h'));
    await page.getByLabel('Downsampling').selectOption('1h');
    assert.equal((await (await asked).response()).status(), 200);
    await page.getByLabel('Refresh').selectOption('5s');
    assert.deepEqual([param(page, 'refresh'), param(page, 'max_source_resolution')], ['5s', '1h']);
    await editor(page).fill('unfinished(');
    const now = async () => Number((await rows(page))[0][1].replaceAll(',', ''));
    const first = await now();
    await until('the result is newer', async () => (await now()) >= first + 4);
    assert.equal(await editor(page).innerText(), 'unfinished(');
  },

  async 'Explain measures each part, and names the label that does not match'(page) {
    const join = 'rate(http_requests_total{code="500"}[5m]) / (up > 0)';
    await show(page, `sum by (job) (${join})`, { tab: 'explain' });
    const cells = (row) => [...row.cells].map((cell) => cell.innerText.split('\n').at(-1).trim());
    const tree = await Promise.all(
      (await page.locator('.tree tbody tr').all()).map((row) => row.evaluate(cells)),
    );
    assert.deepEqual(
      tree.map(([part, series]) => `${part}: ${series}`),
      [
        'sum by (job): 0',
        '/: 0',
        'rate: 19',
        'http_requests_total{code="500"}[5m]: 19',
        '>: 19',
        'up: 19',
        '0: ',
      ],
    );
    assert.match(await page.locator('.tree tbody tr').nth(2).innerText(), /[\d.]+ m?s/);
    assert.match(await page.locator('.differs').innerText(), /code\s+differs\s+"500"\s+missing/);
    assert.match(await page.locator('.costs').innerText(), /default-\d[^]*hashring-0-\d/);
    await review(page, 'explain');
    await button(page, 'rate').click();
    await page.getByRole('region', { name: 'Panel 2' }).locator('tbody tr').nth(18).waitFor();

    await show(page, 'up > up', { tab: 'explain' });
    assert.match(await page.locator('.notice').innerText(), /The labels match/);
    await show(page, 'up * on (job) http_requests_total', { tab: 'explain', explain_range: '1' });
    assert.match(await page.locator('.result').innerText(), /duplicate series[^]*up\s+19/);
  },

  async 'the explorer builds a query by keyboard alone'(page) {
    await page.goto(`${BASE}/graph?g0.tenant=cluster`);
    await editor(page).waitFor();
    const press = async (target) => (await tabTo(page, target), page.keyboard.press('Enter'));
    await press(button(page, 'Explore metrics'));
    await page.getByRole('button', { name: /^up/ }).waitFor();
    await review(page, 'explorer');
    await page.keyboard.type('status code');
    await press(page.getByRole('button', { name: /^http_requests_total/ }));
    await press(button(page, '404'));
    await press(button(page, '500'));
    await page.getByRole('region', { name: 'job' }).waitFor();
    const tenants = page.getByRole('region', { name: 'tenant_id' });
    assert.equal(await tenants.count(), 0, 'it reads only the chosen tenant');
    await review(page, 'labels');
    await press(button(page, 'Graph'));
    await page.locator('.chart canvas').waitFor();
    assert.equal(param(page, 'expr'), 'rate(http_requests_total{code=~"404|500"}[5m])');

    await press(button(page, 'Stacked'));
    await tabTo(page, page.locator('.chart'));
    await page.keyboard.press('End');
    const before = await tooltip(page);
    await page.keyboard.press('ArrowUp');
    assert.notEqual(await tooltip(page), before);
    await press(page.locator('.legend-line').first());
    assert.equal(await page.locator('.legend-line[aria-pressed=true]').count(), 1);
    await tabTo(page, page.getByRole('tab', { name: 'Graph' }), 'Shift+Tab');
    await page.keyboard.press('ArrowRight');
    await page.locator('.tree').waitFor();
  },

  async 'flags are shown without secrets, and the demo has an alert and blocks'(page) {
    const text = await open(page, `${BASE}/flags`);
    assert.match(text, /--receive.replication-factor\s+2\n/);
    assert.match(text, /--objstore.config\s/);
    assert.doesNotMatch(text, /FILESYSTEM/);
    await page.getByLabel('Search flags').fill('accept-a');
    assert.equal(await page.locator('tbody tr').count(), 2);
    await review(page, 'flags');
    const api = async (route) => (await fetch(`${BASE}/api/v1/${route}`)).text();
    await until('the alert fires', async () => /kube-state-metrics fail/.test(await api('alerts')));
    await until('there are blocks', async () =>
      /"level"/.test(await api('granary/blocks?tenant=a')),
    );
    for (const view of ['alerts', 'cluster', 'tenants', 'queries', 'cardinality', 'blocks']) {
      await open(page, `${BASE}/${view}`);
      await checkAccess(page, view);
    }
    await open(page, `${BASE}/tenants?tenant=a`);
    await page.locator('.trend').waitFor();
    assert.match((await tiles(page))['Stored'], /^[1-9][\d.,]* [KM]iB$/);
    await open(page, `${BASE}/cluster`);
    await page.locator('.resource', { hasText: 'free' }).nth(5).waitFor();
  },

  async 'usage has a chart, sorts, finds unused metrics and previews a rule'(page) {
    const column = (number) => page.locator(`.costs td:nth-child(${number})`).allInnerTexts();
    const after = async (step) => {
      await Promise.all([page.waitForResponse(/status\/usage/), step()]);
      return shown(page);
    };
    await fetch(`${BASE}/api/v1/query?query=up`);
    await until('there are blocks', async () =>
      /Bytes per day/.test(await open(page, `${BASE}/usage?tenant=a&limit=1000`)),
    );
    await page.locator('.growth[aria-busy=false]').waitFor();
    assert.ok((await page.locator('.columns div div:visible').count()) > 0);
    const [largest] = await page.locator('.layers li').allInnerTexts();
    assert.ok(largest.startsWith(`${(await column(2))[0]} `), largest);
    assert.equal((await tiles(page))['Unused'], 'no total yet');
    await review(page, 'usage');
    const byBytes = await column(2);
    await after(() => page.getByLabel('Sort by').selectOption('name'));
    assert.notDeepEqual(await column(2), byBytes);
    assert.deepEqual(await column(2), [...byBytes].sort());
    await after(() => page.getByText('Only unused').click());
    assert.ok(byBytes.includes('up') && !(await column(2)).includes('up'));
    assert.match([...new Set(await column(7))].join(), /^unused for \d+ (s|min)$/);
    await follow(page, page.locator('.costs .series a').first());
    const preview = await after(() => page.getByLabel('Preview').selectOption('drop'));
    assert.match(preview, /would save .* a day[^]*action: drop/);
    await review(page, 'usage-preview');
    await open(page, `${BASE}/usage?by=tenant`);
    assert.ok((await column(1)).includes('b'));
    await page.locator('.layers li', { hasText: /^a \d/ }).waitFor();
    assert.match(await open(page, `${BASE}/usage?selector={`), /invalid parameter/);
  },

  async 'label text stays text'(page) {
    const labelled = `label_replace(vector(1), "a", "=${MARKUP};=1", "", "")`;
    await show(page, `${labelled} + on (a) vector(1)`, { tab: 'explain' });
    assert.ok((await page.locator('.differs').innerText()).includes(MARKUP));
    await show(page, labelled);
    await page.locator('.chart').press('End');
    assert.ok((await tooltip(page)).includes(MARKUP));
    assert.equal(await page.locator('img').count(), 0);
    assert.equal((await exported(page))[0], `time,"{a=""=${MARKUP}\\x3b=1""}"`);
  },

  async 'a step is rounded as the node rounds it'(page) {
    for (const odd of [{ step_input: '0.0015' }, { step_input: '0.001', end_input: '1000.0005' }]) {
      await show(page, 'vector(1)', { range_input: '1s', ...odd });
      await page.locator('.chart').focus();
      for (const key of [...Array(8).fill('ArrowLeft'), 'Home', 'ArrowRight']) {
        await page.keyboard.press(key);
        assert.doesNotMatch(await tooltip(page), /no value/);
      }
    }
  },

  async 'a step that is longer than the range shows its one value'(page) {
    for (const display_mode of ['lines', 'stacked', 'heatmap']) {
      await show(page, CLASSIC, { range_input: '5m', step_input: '3600', display_mode });
      assert.ok((await colored(page, 255)) > 0, display_mode);
    }
  },

  async 'labels in UTC ignore a change of the local clock'(page) {
    const browser = await page.context().newCDPSession(page);
    await browser.send('Emulation.setTimezoneOverride', { timezoneId: 'America/New_York' });
    await page.addInitScript(() => localStorage.setItem('granary.utc', '1'));
    for (const day of ['2026-03-08', '2026-11-01']) {
      const settings = { range_input: '8h', end_input: `${day} 09:00:00`, step_input: '60' };
      const labels = await labelsOf(page, 'vector(1)', settings);
      const hours = Array.from({ length: 9 }, (_, at) => `0${at + 1}:00`);
      assert.deepEqual(labels.filter((text) => text.endsWith(':00')).slice(0, 9), hours);
    }
  },

  async 'huge and tiny values have an axis'(page) {
    assert.ok((await labelsOf(page, 'vector(3e38)')).includes('3e+38'));
    assert.ok((await labelsOf(page, 'vector(3e-28)')).includes('3e-28'));
  },

  async 'a stack has no outline for a series that is absent'(page) {
    const lower = 'label_replace(vector(1), "n", "1", "", "")';
    const upper = 'label_replace(vector(time()) < 1600 > 0, "n", "2", "", "") / 1e3';
    const rightHalf = async (expr) => {
      await show(page, expr, { range_input: '1h', end_input: '5000', display_mode: 'stacked' });
      return page.locator('.chart canvas').evaluate((canvas) => {
        const { data } = canvas.getContext('2d').getImageData(canvas.width / 2, 0, 99, 330);
        return data.some((red, at) => at % 4 === 0 && red > data[at + 2] + 30 && data[at + 3] > 99);
      });
    };
    // The first color is blue, and the second one orange.
    assert.equal(await rightHalf(`${lower} or ${upper}`), false);
    assert.equal(await rightHalf(`${lower} or ${upper.replace('1600', '9000')}`), true);
  },

  async 'a thousand series of a thousand points are drawn'(page) {
    const node = { name: 'the demo', receive: process.env.WRITE_URL };
    const series = Array.from({ length: 1000 }, (_, at) => ({ __name__: 'many', n: `${at}` }));
    const end = Math.floor(Date.now() / 1000);
    const times = [0, 200, 400, 600, 800, 1000].map((ago) => (end - ago) * 1000).reverse();
    assert.equal(await write(node, 'a', series, times, (at) => at + 1), 204);
    await page.addInitScript(() => {
      new MutationObserver((_, observer) => {
        if (!document.querySelector('.legend tbody tr')) return;
        observer.disconnect();
        requestAnimationFrame(() => {
          // Reading a pixel makes the browser finish the drawing.
          document.querySelector('.chart canvas').getContext('2d').getImageData(0, 0, 1, 1);
          setTimeout(() => (window.drawn = performance.now()));
        });
      }).observe(document, { childList: true, subtree: true });
    });
    const settings = { range_input: '999s', step_input: '1', end_input: end };
    const waves = 'many + 30 * sin(many * (time() % 1e4) / 997)';
    for (const display_mode of ['lines', 'stacked']) {
      await show(page, waves, { ...settings, display_mode });
      await page.getByRole('application', { name: 'Graph of 1,000 series' }).waitFor();
      await page.waitForFunction(() => window.drawn);
      const [loaded, drawn] = await page.evaluate(() => {
        const query = performance.getEntries().find(({ name }) => name.endsWith('query_range'));
        return [query.duration, window.drawn - query.responseEnd].map(Math.round);
      });
      console.log(`${display_mode}: the response took ${loaded} ms, drawn ${drawn} ms later`);
      assert.ok((await colored(page)) > 0.2);
      if (process.env.SCREENSHOTS) await look(page, `thousand-${display_mode}`);
    }
    // Only the first half of the time has values, and only one line is high.
    const half = `many + 9000 * (many == bool 7) and on () vector(time()) < ${end - 500}`;
    await show(page, half, settings);
    assert.deepEqual(await inkedQuarters(page), [true, false, true, false]);
    const { x, y } = await page.locator('.u-over').boundingBox();
    await page.mouse.move(x + 100, y + 5);
    assert.match(await tooltip(page), /9,007/);
  },
};

needChromium();
const wanted = (name) => process.argv.slice(2).every((word) => name.includes(word));
await withBrowser(async () => {
  for (const [name, steps] of Object.entries(cases).filter(([name]) => wanted(name))) {
    await withPage(BASE, { colorScheme: 'light' }, async (page) => {
      await useFreshPage(page);
      await steps(page);
    });
    console.log(`ok: ${name}`);
  }
});
