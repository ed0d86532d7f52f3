/** The answer of the route `rules`, and which rules and groups need attention. */

import { seriesText, type Labels } from '../format';
import { count } from './figures';

/** One pending or firing alert of a rule. */
export interface Alert {
  labels: Labels;
  annotations?: Labels;
  state: string;
  activeAt: string;
  value: string;
}

/** A rule and its last evaluation. Durations are in seconds. */
export interface Rule {
  type: 'alerting' | 'recording';
  name: string;
  query: string;
  duration?: number;
  labels?: Labels;
  alerts?: Alert[];
  state?: string;
  health: string;
  lastError?: string;
}

/** A group and its last evaluation. Durations are in seconds. */
export interface Group {
  tenant: string;
  file: string;
  name: string;
  interval: number;
  evaluationTime: number;
  lastEvaluation: string;
  evaluator: string;
  dataLag: number;
  lateLabels: Labels;
  waitsFor: string;
  rules: Rule[];
}

/** The states of rules, the most urgent first. */
export const STATES = ['firing', 'pending', 'failing', 'unknown', 'inactive', 'recording'] as const;

export type State = (typeof STATES)[number];

/** A rule in the list. */
export interface Entry {
  /** Stays the same from one answer to the next. */
  key: string;
  group: Group;
  rule: Rule;
  /** The most urgent first: a rule that fails keeps its alerts. */
  states: [State, ...State[]];
}

function statesOf(rule: Rule): Entry['states'] {
  const holds = {
    firing: rule.state === 'firing',
    pending: rule.state === 'pending' || rule.alerts?.some(({ state }) => state === 'pending'),
    failing: rule.health === 'err',
    // Without an evaluation nobody knows that an alert is inactive.
    unknown: rule.health === 'unknown',
    inactive: false,
    recording: rule.type === 'recording',
  };
  const [first = 'inactive', ...rest] = STATES.filter((state) => holds[state]);
  return [first, ...rest];
}

/** All rules, the most urgent first, and else in the order of the answer. */
export function entriesOf(groups: Group[]): Entry[] {
  const entries = groups.flatMap((group) =>
    group.rules.map((rule, index) => ({
      key: JSON.stringify([group.tenant, group.file, group.name, index]),
      group,
      rule,
      states: statesOf(rule),
    })),
  );
  return STATES.flatMap((state) => entries.filter(({ states }) => states[0] === state));
}

/** Why a group needs attention, if it does. */
export function troublesOf(group: Group): string[] {
  const sender = seriesText(group.lateLabels);
  return [
    !group.evaluator && 'no evaluator',
    group.waitsFor && `waits: ${group.waitsFor}`,
    group.dataLag > 0 &&
      `data was ${count(group.dataLag)} s late${sender === '{}' ? '' : `, from ${sender}`}`,
    group.evaluationTime > group.interval &&
      `takes ${count(group.evaluationTime)} s, longer than its interval`,
  ].filter((text): text is string => !!text);
}

/** Whether one of the texts has `search`, which is in lower case. */
function has(search: string, ...texts: string[]): boolean {
  return texts.some((text) => text.toLowerCase().includes(search));
}

export function groupMatches(group: Group, search: string): boolean {
  return has(search, group.tenant, group.file, group.name, group.evaluator);
}

/** The rule's alerts that match; null if nothing of the rule matches. */
export function matchingAlerts(entry: Entry, search: string): Alert[] | null {
  const { group, rule } = entry;
  const alerts = rule.alerts ?? [];
  const own = [rule.name, rule.query, rule.lastError ?? ''];
  if (groupMatches(group, search) || has(search, ...own, seriesText(rule.labels ?? {}))) {
    return alerts;
  }
  const found = alerts.filter(({ labels, annotations }) =>
    has(search, seriesText(labels), ...Object.values(annotations ?? {})),
  );
  return found.length > 0 ? found : null;
}
