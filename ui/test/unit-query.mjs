// The calculations behind graphs, exports, the explorer and Explain.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { load } from './source.mjs';

const { toCsv } = await load('csv');
const format = await load('format');
const { localTicks, utcTicks, valueRange, valueTicks } = await load('graph/axes');
const { heatmapOf, heightOf } = await load('graph/heatmap');
const { linesOf, shortPieces, stacked } = await load('graph/lines');
const { compareSides, reasonOf } = await load('explain/join');
const { inkOf, shade, trace } = await load('graph/raster');
const { eachPoint, parseJson } = await load('json');
const { isolated, toggled } = await load('graph/choice');
const { nextOrder, ordered, sortsItself } = await load('order');
const { difference, roundedSize } = await load('views/figures');
const { rerunHref } = await load('views/rerun');
const { selectorOf, usualQuery } = await load('selectors');
const url = await load('url');

const WINDOW = { start: 0, end: 20_000, step: 10 };
const floats = (metric, ...values) => ({
  metric,
  values: values.flatMap((value, at) => (value === null ? [] : [[10 * at, String(value)]])),
});
const native = (...buckets) => ({
  metric: {},
  histograms: [[0, { count: '0', sum: '0', buckets: buckets.map((it) => [0, ...it.map(String)]) }]],
});

/** Draws whole numbers below a limit, the same ones in each run. */
function seeded(state) {
  return (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
}

test('every setting survives the URL, and bad ones are ignored', () => {
  const panel = {
    ...url.DEFAULTS,
    ...{ tab: 'explain', resolution: '5m', refresh: 60, display: 'heatmap', exemplars: true },
    ...{ exact: true, sort: 'max', only: ['a', 'b'], hide: ['c'], explainsRange: true },
  };
  assert.deepEqual(url.decodePanels(url.encodePanels([panel])), [panel]);
  const bad = 'g0.max_source_resolution=x&g0.refresh=y&g0.display_mode=z&g0.sort=constructor';
  assert.deepEqual(url.decodePanels(bad), [url.DEFAULTS]);
  const [thanos] = url.decodePanels('g0.stacked=1&g0.max_source_resolution=0s&g0.refresh=1ms');
  assert.equal(url.decodePanels('g0.res_type=fixed&g0.res_step=300')[0].step, 300);
  assert.deepEqual([thanos.display, thanos.resolution, thanos.refresh], ['stacked', '0s', 5]);
});

test('the lazy parser agrees with JSON.parse, whatever the labels say', () => {
  const draw = seeded(3);
  const words = ['"values":[[', ']]', 'values', '"', '\\', '[[1,"2"]]', '0'];
  const text = () => Array.from({ length: 1 + draw(3) }, () => words[draw(words.length)]).join('');
  for (let round = 0; round < 500; round += 1) {
    const one = () =>
      floats({ [text()]: text() }, ...Array.from({ length: draw(3) }, () => draw(9)));
    const json = JSON.stringify({ result: [one(), native([1, 2, 3]), one()], warnings: [text()] });
    assert.equal(JSON.stringify(parseJson(json)), json);
    assert.throws(() => parseJson(json.slice(0, draw(json.length))));
  }
});

test('the points of a response are read as JSON.parse reads them', () => {
  const draw = seeded(5);
  const times = [0, -1.5, 1e21, 1700000000.123];
  const texts = ['0', '-0.30000000000000004', '1e-9', 'NaN', '+Inf', '-Inf'];
  const number = (text) => Number(text.replace('Inf', 'Infinity'));
  for (let round = 0; round < 500; round += 1) {
    const values = Array.from({ length: draw(5) }, () => [times[draw(4)], texts[draw(6)]]);
    const read = [];
    eachPoint(parseJson(JSON.stringify({ values })), (...point) => read.push(point));
    assert.deepEqual(
      read,
      values.map(([time, text]) => [time, number(text)]),
    );
  }
});

test('a raster has lines, dots and areas where the values are, and nothing in gaps', () => {
  const picture = (columns, paint) => {
    const pixels = new Uint32Array(9 * 5);
    paint({ pixels, height: 5, top: 4.5, bottom: -0.5, columns, dotRadius: 1 });
    const row = (y) => Array.from({ length: 9 }, (_, x) => pixels[x * 5 + y] || '.').join('');
    return [0, 1, 2, 3, 4].map(row);
  };
  const line = picture([0, 2, 3, 5, 8], (raster) => trace(raster, [0, 0, 3, null, 4], 1));
  assert.deepEqual(line, ['.......11', '..1....11', '..1......', '..1......', '111......']);
  const thirds = Array.from({ length: 18 }, (_, step) => Math.floor(step / 3));
  const spikeAndGap = [1, 4, 1, 1, 1, 1, 1, null, null, 1, 1, 1, 1, 1, 1, 1, 1, 0];
  const dense = picture(thirds, (raster) => trace(raster, spikeAndGap, 1));
  assert.deepEqual(dense, ['1........', '1........', '1........', '11.111...', '.....1...']);
  const short = picture([3, 4, 8], (raster) => trace(raster, [2, 2, null], 1));
  assert.deepEqual(short, ['.........', '...111...', '...111...', '...111...', '.........']);
  const area = picture([0, 3, 5, 8], (raster) => shade(raster, [1, 4, null, 4], [1, 1], 2));
  assert.deepEqual(area, ['.........', '..2......', '.22......', '222......', '.........']);
  const bytes = (color) => [...new Uint8Array(Uint32Array.of(inkOf(color)).buffer)];
  assert.deepEqual([...bytes('#0102f0'), ...bytes('#00000077')], [1, 2, 240, 255, 0, 0, 0, 119]);
});

test('ticks are at round values of any size, and at round times of UTC', () => {
  const labels = (min, max) => format.axisLabels(valueTicks(min, max, 4)).join(' ');
  assert.equal(labels(-0.1, 0.3), '-0.1 0 0.1 0.2 0.3');
  assert.equal(labels(0, 9e-40), '0 2.5e-40 5e-40 7.5e-40');
  assert.equal(labels(-Number.MAX_VALUE, Number.MAX_VALUE), '-1e+308 0 1e+308');
  const days = (from, to, distance) =>
    utcTicks(Date.parse(from) / 1000, Date.parse(to) / 1000, distance * 86_400)
      .map((time) => new Date(time * 1000).toISOString().replace('T00:00:00.000Z', ''))
      .join(' ');
  assert.equal(days('2026-03-07T05:00Z', '2026-03-09', 1), '2026-03-08 2026-03-09');
  assert.equal(days('2025-10-02', '2026-04-01', 90), '2026-01-01 2026-04-01');
  assert.equal(days('2021-10-02', '2025-04-01', 730), '2022-01-01 2024-01-01');
});

test('local ticks stay at midnight when the clock changes', () => {
  const hours = (zone, from, days, distance) => {
    process.env.TZ = zone;
    const min = Date.parse(from) / 1000;
    const ticks = localTicks(min, min + days * 86_400, distance);
    return ticks.map((time) => new Date(time * 1000).getHours());
  };
  assert.deepEqual(hours('Europe/Berlin', '2026-10-25T10:00Z', 3, 86_400), [0, 0, 0]);
  assert.deepEqual(hours('Europe/Berlin', '2026-10-24T23:00Z', 1 / 8, 3600), [1, 2, 2, 3]);
  // That midnight does not exist.
  assert.deepEqual(hours('America/Santiago', '2026-09-04T10:00Z', 3, 86_400), [0, 1, 0]);
  delete process.env.TZ;
});

test('a value axis covers its values, and has several labels that all differ', () => {
  const draw = seeded(7);
  for (let round = 0; round < 5000; round += 1) {
    const one = (draw(199) - 99) * 10 ** (draw(600) - 300);
    const other = one + one * (draw(99) - 49) * 10 ** -draw(18);
    const [min, max] = [Math.min(one, other), Math.max(one, other)];
    const [bottom, top] = valueRange(min, max);
    const labels = format.axisLabels(valueTicks(bottom, top, 10));
    const context = `${min} to ${max}: ${labels}`;
    assert.ok(bottom <= min && max <= top && labels.length >= 4 && labels.length <= 11, context);
    assert.equal(new Set(labels).size, labels.length, context);
  }
});

test('readable numbers keep all digits before the point', () => {
  const values = [1234567.891, 0.30000000000000004, -12, 1e-9, 1e21, NaN, -Infinity, 0];
  const texts = ['1,234,568', '0.3', '-12', '1e-9', '1e+21', 'NaN', '-Inf', '0'];
  assert.deepEqual(values.map(format.readableNumber), texts);
  const compact = [999_999, 64_123_456, Infinity].map((value) => format.compactNumber(value, 4));
  assert.deepEqual(compact, ['1M', '64.12M', '+Inf']);
});

test('lines have gaps, and a stack closes them', () => {
  const lines = linesOf(
    [floats({}, 3, 'NaN', 1), floats({ a: 'b' }, '+Inf', null, 5)],
    WINDOW,
    new Map(),
  );
  const figures = lines.map(({ min, max, last }) => [min, max, last]);
  assert.deepEqual(figures.flat(), [1, 3, 1, 5, Infinity, 5]);
  assert.notEqual(lines[0].id, lines[1].id);
  const edges = (columns) => stacked(columns).flatMap((area) => area.edge);
  assert.deepEqual(edges(lines.map((line) => line.values)), [3, null, 1, 3, null, 6]);
  assert.deepEqual(edges([[10], [-8], [1], [-1]]), [10, 11, -8, -9]);
  const outlines = stacked([[3, 3, 3], [1, null, -1]]).flatMap((area) => area.outline);
  assert.deepEqual(outlines, [3, 3, 3, 4, null, null, null, null, -1]);
});

test('pieces that are too short for a line become dots', () => {
  const values = [1, null, 1, 1, null, null, 1, 1, 1, null, 0];
  assert.deepEqual(shortPieces(values, 0.2), [0, 10]);
  assert.deepEqual(shortPieces(values, 1.5), [0, 2, 10]);
});

test('classic buckets lose what the lower ones have, for each histogram', () => {
  const series = [
    floats({ job: 'a', le: '+Inf' }, 10, 4),
    floats({ job: 'a', le: '10' }, 7, null),
    floats({ job: 'a', le: '2' }, 1, 1),
    floats({ job: 'b', le: '2' }, 5),
    floats({ job: 'b', le: '2.0' }, null, 2),
    floats({ job: 'no bucket' }, 99),
  ];
  const { bounds, rows, max } = heatmapOf(series, WINDOW);
  assert.deepEqual(bounds, [0, 2, 10, Infinity]);
  assert.deepEqual(
    rows.map((row) => [...row].join()),
    ['6,3,0', '6,1.5,0', '3,1.5,0'],
  );
  assert.equal(max, 6);
  assert.deepEqual(
    [-1, 1, 2, 99].map((value) => heightOf(bounds, value)),
    [0, 0.5, 1, 2.5],
  );
});

test('two spellings of a bound are added up, and falling buckets are reported', () => {
  const of = (counts) =>
    heatmapOf(
      counts.map(([le, count]) => floats({ le }, count)),
      WINDOW,
    );
  const mixed = of([
    ['0.5', 20],
    ['1', 20],
    ['1.0', 20],
    ['+Inf', 40],
  ]);
  assert.deepEqual([mixed.rows.map((row) => row[0]), mixed.isInconsistent], [[20, 20, 0], false]);
  assert.ok(
    of([
      ['0.1', 100],
      ['0.5', 10],
    ]).isInconsistent,
  );
});

test('a label is blamed for an empty join only if nothing else can be the cause', () => {
  const sides = { ...compareSides([{ a: '1' }], [{ a: '2' }]), joined: 0 };
  const reasons = [
    [{}, /no value in common for a\./],
    [{ joined: 1, isCut: true }, /the values/],
    [{ matched: 1 }, /same time/],
    [{ isCut: true }, /too many/],
    [{ isIncomplete: true }, /data is missing/],
  ];
  for (const [more, expected] of reasons)
    assert.match(reasonOf({ ...sides, ...more }).text, expected);
});

test('a heatmap keeps every observation, whatever the bounds are', () => {
  const draw = seeded(7);
  for (let round = 0; round < 200; round += 1) {
    const buckets = Array.from({ length: draw(400) }, () => {
      const low = draw(1000) - 500;
      return [low, low + draw(5), draw(9)];
    });
    const { rows } = heatmapOf([native(...buckets)], WINDOW);
    const lost = buckets.reduce((sum, it) => sum + it[2], 0) - rows.reduce((s, r) => s + r[0], 0);
    assert.ok(Math.abs(lost) < 1e-6 && rows.length <= 160, `round ${round}`);
  }
});

test('CSV has a column for each series and bucket', () => {
  const result = [floats({ __name__: 'MAR1' }, 1, '-Inf'), floats({ a: '007' }, null, 2)];
  const lines = toCsv({ resultType: 'matrix', result: [...result, native([1, 2, 3])] });
  assert.deepEqual(lines.split('\r\n'), [
    '\uFEFFtime,"MAR1{}","{a=""007""}","{} count","{} sum","{} (1, 2]"',
    '1970-01-01T00:00:00.000Z,1,,0,0,3',
    "1970-01-01T00:00:10.000Z,'-Inf,2,,,",
    '',
  ]);
});

test('no name or label begins a formula, with any separator', () => {
  const draw = seeded(11);
  const text = () => Array.from({ length: 1 + draw(6) }, () => '=+-@;"\t\r\n a'[draw(11)]).join('');
  for (let round = 0; round < 2000; round += 1) {
    const metric = { __name__: text(), [text()]: text() };
    const vector = { resultType: 'vector', result: [{ metric, value: [0, '1'] }] };
    for (const data of [vector, { resultType: 'string', result: [0, text()] }]) {
      const csv = toCsv(data);
      assert.equal(csv.split(/[\r\n]+/).length, 3, csv);
      assert.doesNotMatch(csv, /(^|[;\t]) *"?[=+\-@]/m);
    }
  }
});

test('the labels that prevent a match come first', () => {
  const left = [{ code: '500', job: 'a' }];
  const { matched, labels } = compareSides(left, [{ job: 'a' }, { job: 'b' }]);
  assert.equal(matched, 0);
  assert.deepEqual(labels, [
    { name: 'code', left: ['500'], right: [''], overlaps: false },
    { name: 'job', left: ['a'], right: ['a', 'b'], overlaps: true },
  ]);
  assert.equal(compareSides(left, [{ job: 'a', code: '500' }]).matched, 1);
});

test('the explorer quotes and escapes what it selects', () => {
  const chosen = new Map(Object.entries({ 'a.b': ['x"'], c: ['1.5', 'y|z'], d: [] }));
  assert.equal(selectorOf('m.n', chosen), '{"m.n", "a.b"="x\\"", c=~"1\\\\.5|y\\\\|z"}');
  assert.equal(selectorOf('up', new Map()), 'up');
  assert.equal(usualQuery('x_count', 'histogram', 's').expr, 'rate(s[5m])');
  assert.equal(usualQuery('x_count', 'gauge', 's').expr, 's');
});

test('only an expression that sorts its result keeps its order', () => {
  const sorting = [
    'sort(a)',
    'sort_desc (sum by (job) (a)) * 100',
    'sort_by_label(a, "b")',
    'sort_by_label_desc(a, "b")',
    'TOPK by (job) (3, a)',
    'round(bottomk(3, a{b="#)"}))',
    'sum(a) * 0 + topk(3, a)',
    'topk(3, a) and b',
    'a unless b or (sort(c))',
  ];
  const others = [
    'a',
    'topk',
    'job:sort + resort(a)',
    'a{b="sort(c)"} # topk(3, a)',
    'sum by (job) (topk(3, a))',
    'count(sort(a)) without (b)',
    'a and on (b) topk(3, c)',
    'a unless (topk(3, c))',
    ')) sort(a)',
  ];
  for (const expr of sorting) assert.equal(sortsItself(expr), true, expr);
  for (const expr of others) assert.equal(sortsItself(expr), false, expr);
});

test('a table sorts by labels or by values, with NaN last', () => {
  const result = [
    { metric: { mode: 'softirq', cpu: '0' }, value: [0, 'NaN'] },
    { metric: { cpu: '1', mode: 'iowait' }, value: [0, '+Inf'] },
    { metric: { cpu: '0', mode: 'iowait' }, histogram: [0, { count: '10' }] },
    { metric: { cpu: '0' }, value: [0, '9'] },
  ];
  const table = [
    ['a', '', '3201'],
    ['sort(a)', '', '0123'],
    ['sort(a)', 'series', '3201'],
    ['a', '-series', '1023'],
    ['a', 'value', '3210'],
    ['a', '-value', '1230'],
  ];
  for (const [expr, order, expected] of table) {
    const rows = ordered({ resultType: 'vector', result }, expr, order).result;
    assert.equal(rows.map((row) => result.indexOf(row)).join(''), expected, `${expr} ${order}`);
  }
  const ranges = [floats({ a: '1' }, 1, 5), floats({ a: '2' }, 9, 2)];
  assert.equal(ordered({ resultType: 'matrix', result: ranges }, 'a', 'value').result[0], ranges[1]);
  const clicks = ['', '-value', 'value', 'series'].map((order) => nextOrder(order, 'value'));
  assert.deepEqual(clicks, ['-value', 'value', '', '-value']);
});

test('a click in the legend isolates or toggles a line', () => {
  const lines = [{ id: 'a' }, { id: 'b' }];
  const all = { only: [], hide: [] };
  assert.deepEqual(isolated(lines, all, 'a'), { only: ['a'], hide: [] });
  assert.deepEqual(isolated(lines, { only: ['a'], hide: [] }, 'a'), all);
  assert.deepEqual(isolated(lines, { only: [], hide: ['a'] }, 'a'), { only: ['a'], hide: [] });
  assert.deepEqual(toggled(lines, all, 'a'), { only: [], hide: ['a'] });
  assert.deepEqual(toggled(lines, { only: ['a'], hide: [] }, 'b'), { only: ['a', 'b'], hide: [] });
});

test('a query runs again over the same time', () => {
  const panelOf = (listed, rangeMs) => {
    const address = rerunHref({ query: 'up', tenants: ['a'], ...listed }, rangeMs);
    const [{ tab, range, end, step, tenant }] = url.decodePanels(address.replace('graph', ''));
    return [tab, range, end, step, tenant];
  };
  const active = { api: 'query_range', end: 1e12, step: 15_000 };
  assert.deepEqual(panelOf(active, 7_200_000), ['graph', 7200, 1e12, 15, 'a']);
  assert.deepEqual(panelOf({ api: 'query_range' }, 86_400_000), ['graph', 86_400, null, null, 'a']);
  assert.deepEqual(panelOf({ api: 'query', end: 1e12 }, 0), ['table', 3600, 1e12, null, 'a']);
});

test('sizes of flags and differences are readable', () => {
  assert.equal(roundedSize('--memory.limit', '24681188KiB'), '23.5 GiB');
  assert.equal(roundedSize('--head.bytes-max', '1717986918'), '1.6 GiB');
  assert.equal(roundedSize('--store.cache-bytes', '256MiB'), null);
  assert.equal(roundedSize('--query.max-samples', '50000000'), null);
  assert.deepEqual([0, 3000, -16].map(difference), ['no change', '+3,000', '−16']);
});
