/** The page's state in its address, in the words of Prometheus and Thanos (`g0.expr=...`). */

import { formatDuration, formatInstant, parseDuration, parseInstant } from './time';

/** Which view of an answer a panel shows. */
export type Tab = 'table' | 'graph' | 'explain';

export const DISPLAYS = ['lines', 'stacked', 'heatmap'] as const;
/** How a graph is drawn. */
export type Display = (typeof DISPLAYS)[number];

/** The values by which a legend can be sorted. */
export const SORTS = ['min', 'max', 'last'] as const;

/** The columns by which a table can be sorted; a minus means descending. */
const ORDERS = ['series', '-series', 'value', '-value'] as const;
/** The order of a table; empty is the default. */
export type Order = (typeof ORDERS)[number] | '';

/** A link must not make a page query more often than this, in seconds. */
const REFRESH_MIN = 5;
/** A longer time would overflow the browser's timers. */
const REFRESH_MAX = 86_400;

/** Everything of a panel that its address keeps. */
export interface PanelOptions {
  expr: string;
  tab: Tab;
  /** Seconds that a graph covers. */
  range: number;
  /** End of the graph, or time of evaluation, in milliseconds; null is now. */
  end: number | null;
  /** Seconds between points; null lets the page choose. */
  step: number | null;
  dedup: boolean;
  partial: boolean;
  /** Empty asks all tenants. */
  tenant: string;
  /** `max_source_resolution`; empty leaves it to the node. */
  resolution: string;
  /** Seconds between runs; null runs the query once. */
  refresh: number | null;
  display: Display;
  exemplars: boolean;
  /** Whether numbers have all their digits. */
  exact: boolean;
  sort: (typeof SORTS)[number] | '';
  order: Order;
  /** IDs of the only lines to draw, and of lines to leave out. */
  only: string[];
  hide: string[];
  /** Whether Explain runs a range query. */
  explainsRange: boolean;
}

/** Panels that an address can open; the rest is left out. */
export const PANELS_MAX = 20;

/** A panel as it is before anybody touched it. */
export const DEFAULTS: PanelOptions = {
  expr: '',
  tab: 'table',
  range: 3600,
  end: null,
  step: null,
  dedup: true,
  partial: false,
  tenant: '',
  resolution: '',
  refresh: null,
  display: 'lines',
  exemplars: false,
  exact: false,
  sort: '',
  order: '',
  only: [],
  hide: [],
  explainsRange: false,
};

/** The panels that a query string describes, in order. */
export function decodePanels(search: string): PanelOptions[] {
  const panels = new Map<number, PanelOptions>();
  for (const [key, value] of new URLSearchParams(search)) {
    const match = /^g(\d{1,4})\.([a-z_]+)$/.exec(key);
    if (!match) continue;
    const index = Number(match[1]);
    const panel = panels.get(index) ?? { ...DEFAULTS };
    panels.set(index, panel);
    readOption(panel, match[2] ?? '', value);
  }
  return [...panels]
    .sort(([a], [b]) => a - b)
    .slice(0, PANELS_MAX)
    .map(([, panel]) => panel);
}

function readOption(panel: PanelOptions, name: string, value: string): void {
  switch (name) {
    case 'expr':
      panel.expr = value;
      break;
    case 'tab':
      panel.tab = value === '0' || value === 'graph' ? 'graph' : 'table';
      if (value === 'explain') panel.tab = value;
      break;
    case 'range_input':
      panel.range = parseDuration(value) ?? DEFAULTS.range;
      break;
    case 'end_input':
      panel.end = parseInstant(value) ?? panel.end;
      break;
    case 'moment_input':
      panel.end ??= parseInstant(value);
      break;
    case 'step_input':
    case 'res_step':
      panel.step = parseDuration(value);
      break;
    case 'deduplicate':
      panel.dedup = value !== '0';
      break;
    case 'partial_response':
      panel.partial = value === '1';
      break;
    case 'tenant':
      panel.tenant = value;
      break;
    case 'max_source_resolution':
      panel.resolution = ['auto', '0s'].includes(value) || parseDuration(value) ? value : '';
      break;
    case 'refresh': {
      const seconds = parseDuration(value);
      panel.refresh = seconds && Math.min(REFRESH_MAX, Math.max(REFRESH_MIN, seconds));
      break;
    }
    case 'display_mode':
      panel.display = DISPLAYS.find((display) => display === value) ?? panel.display;
      break;
    case 'stacked':
      if (value === '1') panel.display = 'stacked';
      break;
    case 'show_exemplars':
      panel.exemplars = value === '1';
      break;
    case 'exact':
      panel.exact = value === '1';
      break;
    case 'sort':
      panel.sort = SORTS.find((sort) => sort === value) ?? '';
      break;
    case 'order':
      panel.order = ORDERS.find((order) => order === value) ?? '';
      break;
    case 'only':
    case 'hide':
      panel[name] = value.split('.').filter((id) => id !== '');
      break;
    case 'explain_range':
      panel.explainsRange = value === '1';
      break;
  }
}

/** The query string that opens these panels again. */
export function encodePanels(panels: PanelOptions[]): string {
  const params = new URLSearchParams();
  panels.forEach((panel, index) => {
    const set = (name: string, value: string) => params.set(`g${index}.${name}`, value);
    set('expr', panel.expr);
    set('tab', { table: '1', graph: '0', explain: 'explain' }[panel.tab]);
    set('range_input', formatDuration(panel.range));
    set('end_input', panel.end === null ? '' : formatInstant(panel.end));
    set('step_input', panel.step === null ? '' : String(panel.step));
    set('deduplicate', panel.dedup ? '1' : '0');
    set('partial_response', panel.partial ? '1' : '0');
    set('tenant', panel.tenant);
    const optional = {
      max_source_resolution: panel.resolution,
      refresh: panel.refresh !== null && formatDuration(panel.refresh),
      display_mode: panel.display !== DEFAULTS.display && panel.display,
      show_exemplars: panel.exemplars && '1',
      exact: panel.exact && '1',
      sort: panel.sort,
      order: panel.order,
      only: panel.only.join('.'),
      hide: panel.hide.join('.'),
      explain_range: panel.explainsRange && '1',
    };
    for (const [name, value] of Object.entries(optional)) if (value) set(name, value);
  });
  return `?${params}`;
}
