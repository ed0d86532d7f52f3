// Rules for the mock: 100 tenants with 234 each, a few of them in trouble.
import { MARKUP } from './views.mjs';

export const SCRIPT_LINK = 'javascript:stumble()';
export const RUNBOOK = 'https://example.org/runbooks#targetdown';
export const QUERY = `sum by (job) (\n  up{path="a&b=${MARKUP}"}\n) == 0`;

const NEVER = '0001-01-01T00:00:00Z';
const NOW = new Date().toISOString();
const EVALUATED = { health: 'ok', evaluationTime: 0.002, lastEvaluation: NOW };

function alerting(name, more = {}) {
  return {
    type: 'alerting',
    name,
    query: `${'sum by (namespace, pod) (rate(kube_pod_restarts_total[5m])) + '.repeat(4)}0 > 1`,
    duration: 300,
    keepFiringFor: 0,
    labels: { severity: 'warning' },
    annotations: { description: 'Pod {{ $labels.pod }} restarts again and again. '.repeat(5) },
    alerts: [],
    state: 'inactive',
    ...EVALUATED,
    ...more,
  };
}

function recording(name) {
  return { type: 'recording', name, query: 'sum by (job) (rate(requests[5m]))', ...EVALUATED };
}

function alert(state, labels, annotations = {}) {
  return { labels, annotations, state, activeAt: NOW, value: '2.5e-01' };
}

function groupsOf(tenant) {
  return Array.from({ length: 39 }, (_, index) => ({
    tenant,
    file: `/etc/granary-config/rules.${tenant}.kubernetes`,
    name: `group-${index}`,
    interval: 30,
    limit: 0,
    evaluationTime: 0.012,
    lastEvaluation: NOW,
    evaluator: `granary-${index % 3}`,
    dataLag: 0,
    lateLabels: {},
    waitsFor: '',
    rules: [
      ...[0, 1, 2, 3].map((at) => alerting(`Alert${index}x${at}`)),
      ...[0, 1].map((at) => recording(`job:requests_${index}_${at}:rate5m`)),
    ],
  }));
}

function allGroups() {
  const tenants = Array.from({ length: 100 }, (_, at) => groupsOf(`team-${at}`));
  const down = (_, at) =>
    alert(
      at === 0 ? 'pending' : 'firing',
      { alertname: 'TargetDown', instance: `web-${at}`, path: MARKUP },
      { summary: MARKUP, runbook_url: RUNBOOK, link: SCRIPT_LINK },
    );
  const alerts = Array.from({ length: 2001 }, down);
  tenants[90][5].rules[1] = alerting('TargetDown', { query: QUERY, state: 'firing', alerts });
  tenants[50][0].rules[0] = alerting(MARKUP, { state: 'pending', alerts: [alert('pending', {})] });
  Object.assign(tenants[10][2].rules[4], { health: 'err', lastError: `many-to-many ${MARKUP}` });
  Object.assign(tenants[10][3], { dataLag: 42, lateLabels: { prometheus: 'eu/a' } });
  Object.assign(tenants[20][0], { name: MARKUP, waitsFor: `a hashring ${MARKUP}` });
  Object.assign(tenants[30][0], { evaluator: '', lastEvaluation: NEVER });
  for (const rule of tenants[30][0].rules) rule.health = 'unknown';
  tenants[40][0].evaluationTime = 45;
  return tenants.flat();
}

/** The routes of the view, for `routes` of the mock. Only `team-10` lacks an Alertmanager. */
export function ruleRoutes() {
  const all = allGroups();
  const good = (data, warnings) => [200, { status: 'success', data, warnings }];
  return {
    '/api/v1/rules': (params) => {
      const only = params.get('tenant');
      if (only) return good({ groups: all.filter(({ tenant }) => tenant === only) });
      return good({ groups: all }, [`${MARKUP} did not answer`]);
    },
    '/api/v1/alertmanagers': (params) => {
      const urls = params.get('tenant') === 'team-10' ? [] : ['http://am:9093/api/v2/alerts'];
      return good({ activeAlertmanagers: urls.map((url) => ({ url })), droppedAlertmanagers: [] });
    },
  };
}
