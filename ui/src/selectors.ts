/** Builds the expressions that the metrics explorer offers, and the selectors of views. */

import type { Metadata } from './api';
import { labelName, metricSelector } from './format';

/** The chosen values of each label. */
export type Chosen = ReadonlyMap<string, string[]>;

/** The metadata of a metric, which for `x_bucket` is that of the family `x`. */
export function metadataOf(all: Map<string, Metadata>, name: string): Metadata | undefined {
  return all.get(name) ?? all.get(name.replace(/_(bucket|count|sum|total)$/, ''));
}

/** A selector for the series of a metric that have one of the chosen values of each label. */
export function selectorOf(name: string, chosen: Chosen): string {
  const matchers = [...chosen].flatMap(([label, values]) => {
    const pattern = values.map((value) => value.replace(/[\\.+*?()|[\]{}^$]/g, '\\$&')).join('|');
    if (values.length > 1) return `${labelName(label)}=~${JSON.stringify(pattern)}`;
    return values.map((value) => `${labelName(label)}=${JSON.stringify(value)}`);
  });
  if (metricSelector(name) !== name) return `{${[JSON.stringify(name), ...matchers].join(', ')}}`;
  return matchers.length === 0 ? name : `${name}{${matchers.join(', ')}}`;
}

/** Adds a matcher to a selector, which may be empty; null if a comment hides the braces. */
export function narrowed(selector: string, label: string, value: string): string | null {
  const [whole, name, rest = '}'] = /^\s*([\w:]*)\s*(?:\{([^]*))?$/.exec(selector) ?? [];
  if (whole === undefined) return null;
  // A name before the braces would rule out a matcher for `__name__`.
  return `{${labelName(label)}=${JSON.stringify(value)},${name && `__name__="${name}",`}${rest}`;
}

/** The usual way to graph a metric of this type. */
export function usualQuery(
  name: string,
  type: string | undefined,
  selector: string,
): { expr: string; isHistogram: boolean } {
  const rate = `rate(${selector}[5m])`;
  if (type === 'gauge') return { expr: selector, isHistogram: false };
  if (name.endsWith('_bucket')) return { expr: `sum by (le) (${rate})`, isHistogram: true };
  if (type === 'counter' || /_(total|count|sum)$/.test(name)) {
    return { expr: rate, isHistogram: false };
  }
  const isHistogram = type === 'histogram';
  return { expr: isHistogram ? `sum(${rate})` : selector, isHistogram };
}

/** Also selects the series that have ended, for as long as a node usually keeps them in memory. */
export function withEnded(selector: string): string {
  return `last_over_time(${selector}[3h])`;
}
