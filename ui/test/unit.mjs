// The parts of the page that need no page: addresses, times, positions, figures.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { load } from './source.mjs';

const time = await load('time');
const url = await load('url');
const format = await load('format');

test('durations', () => {
  const table = [
    ['1h30m', 5400],
    ['90s', 90],
    ['15', 15],
    ['2d', 172_800],
    ['500ms', 0.5],
    ['1w', 604_800],
    ['', null],
    ['0s', null],
    ['-5m', null],
    ['5 minutes', null],
    ['1h30', null],
  ];
  for (const [text, seconds] of table) assert.equal(time.parseDuration(text), seconds, text);
  for (const range of time.RANGES)
    assert.equal(time.parseDuration(time.formatDuration(range)), range);
  assert.equal(time.formatDuration(5400), '1h30m');
  assert.equal(time.formatDuration(864_000), '10d');
  assert.equal(time.stepRange(3600, 1), 7200);
  assert.equal(time.stepRange(4000, -1), 3600);
  assert.equal(time.stepRange(10, -1), 10);
});

test('windows end with a step', () => {
  const table = [
    [3600, 14, 3598],
    [3600, 15, 3600],
    [0.3, 0.1, 0.3],
    [10, 60, 0],
  ];
  for (const [range, step, seconds] of table) {
    assert.ok(Math.abs(time.wholeSteps(range, step) - seconds) < 1e-9, `${range}s by ${step}s`);
  }
});

test('instants', () => {
  const ms = Date.UTC(2020, 8, 8, 12, 0, 1);
  for (const text of ['2020-09-08 12:00:01', '2020-09-08T12:00:01Z', '1599566401']) {
    assert.equal(time.parseInstant(text), ms, text);
  }
  assert.equal(time.formatInstant(ms), '2020-09-08 12:00:01');
  assert.equal(time.fromField(time.toField(ms, true), true), ms);
  assert.equal(time.fromField(time.toField(ms, false), false), ms);
  for (const bad of ['', 'soon', '99999999999999999999'])
    assert.equal(time.parseInstant(bad), null);
});

test('addresses', () => {
  const panels = [
    {
      ...url.DEFAULTS,
      expr: 'a{b="c&d"}\n+ 1',
      tab: 'graph',
      range: 5400,
      end: Date.UTC(2026, 0, 2),
      step: 15,
    },
    { ...url.DEFAULTS, expr: 'up', dedup: false, partial: true, tenant: 'ä b' },
  ];
  assert.deepEqual(url.decodePanels(url.encodePanels(panels)), panels);
  const thanos = '?g3.expr=up&g3.tab=1&g3.stacked=0&g3.moment_input=2026-01-02%2000%3A00%3A00&x=1';
  assert.deepEqual(url.decodePanels(thanos), [
    { ...url.DEFAULTS, expr: 'up', end: Date.UTC(2026, 0, 2) },
  ]);
  assert.deepEqual(url.decodePanels('?g0.range_input=%%%&g0.step_input=x&g0.end_input=y'), [
    url.DEFAULTS,
  ]);
  const many = Array.from({ length: 99 }, (_, i) => `g${i}.expr=up`).join('&');
  assert.equal(url.decodePanels(`?${many}`).length, url.PANELS_MAX);
});

test('positions of messages', () => {
  const table = [
    ['invalid parameter "query": 1:7: parse error: x', { line: 1, column: 7 }],
    ['2:3: parse error', { line: 2, column: 3 }],
    ['PromQL info: something "10.0.0.1:9090" (1:6)', { line: 1, column: 6 }],
    ['dial tcp 127.0.0.1:10901: refused', null],
    ['nothing', null],
  ];
  for (const [text, position] of table) assert.deepEqual(format.positionOf(text), position, text);
  assert.equal(format.offsetOf('ab\ncd', { line: 2, column: 2 }), 4);
  assert.equal(format.offsetOf('ab', { line: 2, column: 1 }), null);
});

test('numbers and series', () => {
  assert.equal(format.axisLabels([1_500_000, 0.25, -12, 2.5e-6, 0]).join(), '1.5M,0.25,-12,2.5µ,0');
  assert.equal(format.axisLabels([5e11, 5e11 + 25_000]).join(), '500G,500.000025G');
  assert.equal(format.metricSelector('NaN'), '{"NaN"}');
  assert.equal(['a_b', '..', 'U__a'].map(format.labelInPath).join(), 'a_b,U___2e__2e_,U__U____a');
  assert.equal(format.parseValue('+Inf'), Infinity);
  assert.ok(Number.isNaN(format.parseValue('')));
  assert.equal(format.seriesText({ __name__: 'up', b: 'x"y', a: '1' }), 'up{a="1", b="x\\"y"}');
  assert.equal(format.seriesText({}), '{}');
  assert.equal(format.metricSelector('my.metric'), '{"my.metric"}');
});

const figures = await load('views/figures');
const health = await load('views/health');

test('figures of the views', () => {
  assert.deepEqual([0, 0.04, 2.66, 1234.5].map(figures.count), ['0', '<0.1', '2.7', '1,235']);
  assert.deepEqual([0, 1023, 1536, 2 ** 40].map(figures.size), [
    '0 B',
    '1,023 B',
    '1.5 KiB',
    '1 TiB',
  ]);
  assert.deepEqual([-900, 150_000, 7_200_000].map(figures.ago), [
    '0 s ago',
    '2 min ago',
    '2 h ago',
  ]);
  assert.deepEqual([figures.plural(1, 'copy'), figures.plural(2, 'copy')], ['1 copy', '2 copies']);
});

test('what a node that goes waits for', () => {
  const other = { name: 'b', state: 'active', uploads: true };
  const table = [
    [{ state: 'active' }, /^$/],
    [{ state: 'lost' }, /^step 1 of 2: .* uploads from b$/],
    [{ state: 'leaving', uploaded: true }, /^step 2 of 2/],
    [{ state: 'leaving', removal_ms: 5 }, /expire: at 5$/],
    [{ state: 'leaving', removal_ms: 2 ** 63 }, /until there is a bucket$/],
  ];
  for (const [node, expected] of table) {
    assert.match(
      health.progress(node, [node, other], (ms) => `at ${ms}`),
      expected,
    );
  }
});

test('a selector is narrowed to one value of a label', async () => {
  const { narrowed } = await load('selectors');
  const table = [
    ['', 'job', '', '{job="",}'],
    ['up', '__name__', 'up', '{__name__="up",__name__="up",}'],
    ['a:b {c="{"}', 'my.label', '"', '{"my.label"="\\"",__name__="a:b",c="{"}'],
    ['{"my.metric"}', 'job', 'api', '{job="api","my.metric"}'],
    ['up # {', 'job', 'api', null],
  ];
  for (const [selector, label, value, expected] of table) {
    assert.equal(narrowed(selector, label, value), expected);
  }
});
