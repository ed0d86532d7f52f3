/** Adapts the suggestions of Prometheus' editor to tenants and to names that need quotes. */

import type { CompletionContext, CompletionResult } from '@codemirror/autocomplete';
import { syntaxTree } from '@codemirror/language';
import type { SyntaxNode } from '@lezer/common';
import { newCompleteStrategy } from '@prometheus-io/codemirror-promql';
import { HTTPPrometheusClient } from '@prometheus-io/codemirror-promql/dist/esm/client/prometheus';
import type { Matcher } from '@prometheus-io/codemirror-promql/dist/esm/types';
import { UI_HEADERS } from './api';
import { labelInPath, labelName, metricSelector } from './format';

/** How long a response is cached. */
const FRESH_MS = 30_000;

/** By URL. The library's own cache would return the labels of one metric for all. */
const responses = new Map<string, Promise<Response>>();

async function cachedFetch(url: string): Promise<Response> {
  const response = responses.get(url) ?? fetch(url, { headers: UI_HEADERS });
  if (!responses.has(url)) setTimeout(() => responses.delete(url), FRESH_MS);
  responses.set(url, response);
  return (await response).clone();
}

class Client extends HTTPPrometheusClient {
  constructor(tenant: string) {
    const fetchFn = (input: RequestInfo): Promise<Response> => {
      const url = new URL(String(input), document.baseURI);
      if (tenant !== '') url.searchParams.set('tenant', tenant);
      url.searchParams.set('count_as_read', 'false');
      url.searchParams.set('partial_response', 'true');
      return cachedFetch(url.href);
    };
    super({ url: '', apiPrefix: 'api/v1', httpMethod: 'GET', fetchFn });
  }

  override labelValues(label: string, metric?: string, matchers?: Matcher[]): Promise<string[]> {
    const others = matchers?.filter((matcher) => matcher.name !== label);
    return super.labelValues(labelInPath(label), metric, others);
  }
}

/** The suggestions at the cursor, from the series of a tenant or, with "", of all. */
export async function suggest(
  tenant: string,
  context: CompletionContext,
): Promise<CompletionResult | null> {
  const around = new Set<string>();
  let node: SyntaxNode | null = syntaxTree(context.state).resolve(context.pos, -1);
  for (; node !== null; node = node.parent) around.add(node.name);
  const result = await newCompleteStrategy({ remote: new Client(tenant) }).promQL(context);
  if (around.has('StringLiteral') || around.has('LineComment')) return result;

  const isLabel = around.has('LabelMatchers') || around.has('GroupingLabels');
  const quoted = isLabel ? labelName : metricSelector;
  const options = (result?.options ?? []).map((option) => {
    const isName =
      option.type === 'constant' && !option.apply && !/^(nan|inf)$/i.test(option.label);
    return isName ? { ...option, apply: quoted(option.label) } : option;
  });
  return result && { ...result, options };
}
