/** The query API of the node that served this page; relative, to work under any path prefix. */

import { signal as observable } from '@preact/signals';
import { labelInPath, parseValue, type Bucket, type Labels } from './format';
import { parseJson } from './json';
import type { PanelOptions } from './url';

/** Time in seconds and value as text. */
export type Point = [number, string];

/** A native histogram. */
export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}

/** One series of an answer for one time. */
export interface VectorSeries {
  metric: Labels;
  value?: Point;
  histogram?: [number, Histogram];
}

/** One series of an answer over time. */
export interface MatrixSeries {
  metric: Labels;
  /** Each access parses them: see `json.ts`. */
  values?: Point[];
  histograms?: [number, Histogram][];
}

/** What an expression came to. */
export type Data =
  | { resultType: 'vector'; result: VectorSeries[] }
  | { resultType: 'matrix'; result: MatrixSeries[] }
  | { resultType: 'scalar' | 'string'; result: Point };

/** A good answer and what the node had to say about it. */
export interface Answer {
  data: Data;
  warnings: string[];
  infos: string[];
  /** Only if they were requested. */
  stats?: Stats;
}

/** What a query has cost one node or the bucket. Times are in seconds. */
export interface Cost {
  series: number;
  bytes: number;
  readTime: number;
  evalTime?: number;
}

/** The statistics of a query. */
export interface Stats {
  timings?: { execTotalTime?: number };
  samples?: { totalQueryableSamples?: number };
  nodes?: Record<string, Cost>;
  bucket?: Cost;
  pieces?: number;
  notDistributed?: string;
}

/** The time that a graph covers (milliseconds) and the seconds between its points. */
export interface Window {
  start: number;
  end: number;
  step: number;
}

/** A range query if it has a window, or else an instant query. */
export interface Request {
  options: PanelOptions;
  window: Window | null;
}

/** An exemplar with its own labels and those of its series. The time is in seconds. */
export interface Exemplar {
  series: Labels;
  labels: Labels;
  time: number;
  value: number;
}

/** The type and help text of a metric. */
export interface Metadata {
  type: string;
  help: string;
}

/** One part of a parsed query. Its operands follow it, one level deeper. */
export interface OutlinePart {
  depth: number;
  label: string;
  query: string;
  type: Data['resultType'];
  literal: boolean;
  join?: { op: string; on: boolean; labels: string[] };
}

/** Label names or values. With warnings, some may be missing. */
export interface Names {
  names: string[];
  warnings: string[];
}

/** Parameters of a request. Empty ones are left out. */
type Params = Record<string, string>;

/** What went wrong, in the words of the node where it gave any. */
export class ApiError extends Error {
  constructor(
    readonly kind: string,
    message: string,
    readonly warnings: string[] = [],
  ) {
    super(message);
  }
}

/** Characters of an answer that is not JSON which are worth showing. */
const FOREIGN_TEXT_MAX = 300;

/** How far the node's clock is ahead of the browser's, in milliseconds, to about a second. */
export const clockAhead = observable(0);

/** Where to log in, and whether there are users with passwords. Set once a request gets a 401. */
export const loginOffer = observable<{ url: string; password: boolean } | null>(null);

/** With these, a node that has its own login does not make the browser ask for a password. */
export const UI_HEADERS = { 'x-granary-ui': 'true' };

/** For suggestions and the views, which help most during an outage, and show its warnings. */
export const PARTIAL = { partial_response: 'true' };

/** Runs a query. Without a time, the node takes its own now. */
export function evaluate(request: Request, signal: AbortSignal, more?: Params): Promise<Answer> {
  const { options, window } = request;
  const times: Params = window
    ? { start: seconds(window.start), end: seconds(window.end), step: String(window.step) }
    : { time: options.end === null ? '' : seconds(options.end) };
  const form = queryForm(options, {
    ...times,
    max_source_resolution: options.resolution,
    stats: options.tab === 'explain' ? 'true' : '',
    ...more,
  });
  return post(window ? 'api/v1/query_range' : 'api/v1/query', form, signal);
}

/** Evaluates at one time, with these parameters of the API. */
export function queryWith(form: URLSearchParams, signal: AbortSignal): Promise<Answer> {
  return post('api/v1/query', form, signal);
}

/** The exemplars of the series that a query reads, the largest first. */
export async function queryExemplars(
  options: PanelOptions,
  window: Window,
  signal: AbortSignal,
): Promise<{ exemplars: Exemplar[]; warnings: string[] }> {
  type Found = {
    seriesLabels: Labels;
    exemplars: { labels: Labels; value: string; timestamp: number }[];
  };
  const body = queryForm(options, { start: seconds(window.start), end: seconds(window.end) });
  const found = await envelope('api/v1/query_exemplars', { method: 'POST', body, signal });
  const all = (found.data as Found[]).flatMap(({ seriesLabels: series, exemplars }) =>
    exemplars.map(({ labels, value, timestamp: time }) => {
      return { series, labels, time, value: parseValue(value) };
    }),
  );
  const exemplars = all.filter((it) => Number.isFinite(it.value)).sort((a, b) => b.value - a.value);
  return { exemplars, warnings: texts(found.warnings) };
}

/** The query over several lines, without its comments. */
export async function formatQuery(options: PanelOptions): Promise<string> {
  const body = queryForm(options, {});
  return String((await envelope('api/v1/format_query', { method: 'POST', body })).data);
}

/** The parts of a query, beginning with the whole. */
export async function outline(options: PanelOptions, signal: AbortSignal): Promise<OutlinePart[]> {
  const body = queryForm(options, { outline: 'true' });
  const { data } = await envelope('api/v1/parse_query', { method: 'POST', body, signal });
  if (!Array.isArray(data)) throw new ApiError('bad response', 'The node runs an older version.');
  return data as OutlinePart[];
}

/** The values of a label. */
export function labelValues(label: string, params: Params): Promise<Names> {
  return strings(`api/v1/label/${labelInPath(label)}/values`, params);
}

/** The names of labels. */
export function labelNames(params: Params): Promise<Names> {
  return strings('api/v1/labels', params);
}

/** The metadata of each metric family. */
export async function metadata(tenant: string): Promise<Map<string, Metadata>> {
  const found = envelope(`api/v1/metadata?${formOf({ tenant, ...PARTIAL })}`, {});
  // A user whom selectors restrict gets none.
  const { data } = await found.catch((error: unknown) => {
    if (error instanceof ApiError && error.kind === 'forbidden') return { data: {} };
    throw error;
  });
  const families = Object.entries(data as Record<string, Metadata[]>);
  return new Map(families.flatMap(([name, [first]]) => (first ? [[name, first] as const] : [])));
}

/** How a node that answers is doing. With `no writes` it is ready, but a hashring refuses writes. */
export type NodeState = 'ready' | 'no writes' | 'not ready';

/** Asks the node how it is doing; throws if it does not answer at all. */
export async function nodeState(signal: AbortSignal): Promise<NodeState> {
  const response = await fetch('-/ready', { signal, cache: 'no-store' });
  if (!response.ok) return 'not ready';
  return response.headers.get('x-granary-writable') === 'false' ? 'no writes' : 'ready';
}

/** The JSON object at a path, in the form that the caller expects of that route. */
export async function getJson<T>(path: string, signal: AbortSignal, method = 'GET'): Promise<T> {
  const { response, text } = await send(path, { method, signal, cache: 'no-store' });
  const body = parseObject(text);
  if (response.ok && body !== null) return body as T;
  const said = body?.['error'];
  const message = typeof said === 'string' ? said : text.trim().slice(0, FOREIGN_TEXT_MAX);
  throw new ApiError(`HTTP ${response.status}`, message || 'no reason was given');
}

function seconds(ms: number): string {
  return (ms / 1000).toFixed(3);
}

function formOf(params: Params): URLSearchParams {
  return new URLSearchParams(Object.entries(params).filter(([, value]) => value !== ''));
}

function queryForm(options: PanelOptions, more: Params): URLSearchParams {
  const { expr: query, dedup, partial, tenant } = options;
  return formOf({ query, dedup: `${dedup}`, partial_response: `${partial}`, tenant, ...more });
}

async function post(path: string, form: URLSearchParams, signal: AbortSignal): Promise<Answer> {
  const { data, warnings, infos } = await envelope(path, { method: 'POST', body: form, signal });
  if (!isData(data)) throw new ApiError('bad response', 'The response format is unknown.');
  const { stats } = data as { stats?: Stats };
  return { data, warnings: texts(warnings), infos: texts(infos), stats };
}

async function strings(path: string, params: Params): Promise<Names> {
  // Browsing must not make metrics look used.
  const form = formOf({ ...params, ...PARTIAL, count_as_read: 'false' });
  const { data, warnings } = await envelope(`${path}?${form}`, {});
  return { names: texts(data), warnings: texts(warnings) };
}

async function envelope(path: string, init: RequestInit): Promise<Record<string, unknown>> {
  const { response, text } = await send(path, init);
  // As in Prometheus, for the exemplars of a query without selectors.
  if (response.status === 204) return { data: [] };
  const body = parseObject(text);
  if (body === null) {
    const said = text.trim().slice(0, FOREIGN_TEXT_MAX) || 'nothing';
    throw new ApiError(`HTTP ${response.status}`, `The response is not JSON: ${said}`);
  }
  if (body['status'] !== 'success') {
    const kind =
      typeof body['errorType'] === 'string' ? body['errorType'] : `HTTP ${response.status}`;
    const message = typeof body['error'] === 'string' ? body['error'] : 'no reason was given';
    throw new ApiError(kind, message, texts(body['warnings']));
  }
  return body;
}

async function send(
  path: string,
  init: RequestInit,
): Promise<{ response: Response; text: string }> {
  try {
    const response = await fetch(path, { ...init, headers: UI_HEADERS });
    noteClock(response);
    const text = await response.text();
    const offer = response.status === 401 && parseObject(text)?.['login'];
    if (isObject(offer)) loginOffer.value = { url: `${offer['url']}`, password: !!offer['password'] };
    return { response, text };
  } catch (error) {
    if (error instanceof DOMException && error.name === 'AbortError') throw error;
    throw new ApiError('unreachable', 'The node did not respond. It may be down or restarting.');
  }
}

function noteClock(response: Response): void {
  const node = Date.parse(response.headers.get('date') ?? '');
  if (!Number.isNaN(node)) clockAhead.value = node - Date.now();
}

function parseObject(text: string): Record<string, unknown> | null {
  try {
    const value: unknown = parseJson(text);
    return isObject(value) ? value : null;
  } catch {
    return null;
  }
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function texts(value: unknown): string[] {
  return Array.isArray(value) ? value.filter((item) => typeof item === 'string') : [];
}

function isData(value: unknown): value is Data {
  if (!isObject(value) || !Array.isArray(value['result'])) return false;
  const result: unknown[] = value['result'];
  switch (value['resultType']) {
    case 'vector':
    case 'matrix':
      return result.every((series) => isObject(series) && isObject(series['metric']));
    case 'scalar':
    case 'string':
      return result.length === 2 && typeof result[0] === 'number';
    default:
      return false;
  }
}
