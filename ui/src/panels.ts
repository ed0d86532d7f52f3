/** The panels of the page: what each asks, what came back, and their place in the address. */

import { signal, type Signal } from '@preact/signals';
import { ApiError, clockAhead, evaluate, formatQuery, queryExemplars } from './api';
import type { Answer, Exemplar, Request, Window } from './api';
import type { Field } from './codemirror';
import { remember } from './preferences';
import { autoStep, wholeSteps } from './time';
import { decodePanels, DEFAULTS, encodePanels, PANELS_MAX, type PanelOptions } from './url';

/** A refresh dims the old result only after this time, so that a quick one does not flicker. */
const QUIET_MS = 1000;

/** How a request has ended. */
export type Finished =
  | { kind: 'answer'; request: Request; answer: Answer; exemplars: Exemplar[]; ms: number }
  | { kind: 'error'; request: Request; error: ApiError };

/** What a panel shows. */
export type Outcome = { kind: 'idle' } | { kind: 'cancelled' } | Finished;

/** One expression with its settings and its outcome. */
export class Panel {
  readonly id = nextId++;
  /** Whether its editor takes the focus when it appears. */
  wantsFocus: boolean;
  /** A refresh must not replace the graph while a range is being selected in it. */
  isDragged = false;
  readonly options: Signal<PanelOptions>;
  /** What stands in the editor; becomes `options.expr` when it is executed. */
  readonly draft: Signal<string>;
  readonly outcome = signal<Outcome>({ kind: 'idle' });
  readonly loading = signal(false);
  /** Ranges to go back to after zooming in. */
  readonly zoomedFrom = signal<Pick<PanelOptions, 'range' | 'end'>[]>([]);
  /** The editor, once it has loaded. */
  readonly field = signal<Field | null>(null);
  private running: AbortController | null = null;
  private refresh: ReturnType<typeof setTimeout> | undefined;

  constructor(options: PanelOptions) {
    this.options = signal(options);
    this.draft = signal(options.expr);
    this.wantsFocus = options.expr === '';
  }

  /** Takes the draft, keeps the address in step, and asks. */
  execute(): void {
    const expr = this.draft.peek();
    if (expr.trim() === '') return;
    const before = this.options.peek();
    const reset = expr === before.expr ? {} : { only: [], hide: [], order: DEFAULTS.order };
    this.options.value = { ...before, ...reset, expr };
    remember(expr.trim());
    saveAddress();
    void this.run();
  }

  /** Changes settings and asks again if there is anything to ask. */
  change(settings: Partial<PanelOptions>): void {
    this.options.value = { ...this.options.peek(), ...settings };
    if (this.draft.peek().trim() !== '') this.execute();
    else saveAddress();
  }

  /** Changes how the result is shown, without running the query again. */
  show(settings: Partial<PanelOptions>): void {
    this.options.value = { ...this.options.peek(), ...settings };
    saveAddress();
  }

  /** Puts text at the cursor. */
  insert(text: string): void {
    const field = this.field.peek();
    if (field === null) this.draft.value += text;
    else field.insert(text);
  }

  /** Lets the node format the draft. */
  async format(): Promise<void> {
    const options = { ...this.options.peek(), expr: this.draft.peek() };
    if (options.expr.trim() === '') return;
    try {
      const formatted = await formatQuery(options);
      if (this.draft.peek() === options.expr) this.draft.value = formatted;
    } catch (error) {
      const request = { options: { ...options, tab: DEFAULTS.tab }, window: null };
      this.outcome.value = { kind: 'error', request, error: asApiError(error) };
    }
  }

  /** Looks closer: a part of the graph becomes its whole range. */
  zoom(start: number, end: number): void {
    const { range, end: before } = this.options.peek();
    this.zoomedFrom.value = [...this.zoomedFrom.peek(), { range, end: before }];
    const seconds = Math.max(1, Math.round((end - start) / 1000));
    this.change({ range: seconds, end: Math.round(end / 1000) * 1000 });
  }

  /** Undoes the last zoom. */
  zoomOut(): void {
    const last = this.zoomedFrom.peek().at(-1);
    if (!last) return;
    this.zoomedFrom.value = this.zoomedFrom.peek().slice(0, -1);
    this.change(last);
  }

  /** Stops waiting; what an older question brought is not passed off as the answer. */
  cancel(): void {
    clearTimeout(this.refresh);
    if (this.running === null) return;
    this.running.abort();
    this.running = null;
    this.loading.value = false;
    this.outcome.value = { kind: 'cancelled' };
  }

  /** Asks for what the options say; an older question is given up. */
  async run(isRefresh = false): Promise<void> {
    clearTimeout(this.refresh);
    this.running?.abort();
    const running = new AbortController();
    this.running = running;
    this.loading.value = !isRefresh;
    const slow = setTimeout(
      () => this.running === running && (this.loading.value = true),
      QUIET_MS,
    );
    const outcome = await ask(this.options.peek(), running.signal);
    clearTimeout(slow);
    if (this.running !== running) return;
    this.running = null;
    this.loading.value = false;
    if (outcome !== null && !(isRefresh && this.isDragged)) this.outcome.value = outcome;
    // Each further 401 would open the browser's login dialog again.
    if (outcome?.kind !== 'error' || !/401|unauthorized/.test(outcome.error.kind)) this.runLater();
  }

  /** Counts from the end of a run, so that slow queries do not pile up. */
  private runLater(): void {
    const { refresh, tab } = this.options.peek();
    if (refresh === null || tab === 'explain') return;
    const again = () => (document.hidden ? this.runLater() : void this.run(true));
    this.refresh = setTimeout(again, refresh * 1000);
  }
}

/** Null if the question was given up. */
async function ask(options: PanelOptions, signal: AbortSignal): Promise<Finished | null> {
  const started = performance.now();
  const request = requestOf(options);
  try {
    const [answer, { exemplars, warnings, failure }] = await Promise.all([
      evaluate(request, signal),
      exemplarsOf(request, signal),
    ]);
    answer.warnings = [...new Set([...answer.warnings, ...warnings])];
    if (failure) answer.infos.push(`The exemplars could not be read: ${failure}`);
    return { kind: 'answer', request, answer, exemplars, ms: performance.now() - started };
  } catch (error) {
    if (error instanceof DOMException && error.name === 'AbortError') return null;
    return { kind: 'error', request, error: asApiError(error) };
  }
}

/** Whether these settings make a range query. */
export function hasRange(options: PanelOptions): boolean {
  return options.tab === 'graph' || (options.tab === 'explain' && options.explainsRange);
}

function requestOf(options: PanelOptions): Request {
  if (hasRange(options)) return { options, window: windowOf(options) };
  if (options.tab !== 'explain' || options.end !== null) return { options, window: null };
  // All parts must run for the same time. The skew is only known to a second or two.
  const skew = Math.abs(clockAhead.peek()) > 2000 ? clockAhead.peek() : 0;
  return { options: { ...options, end: Date.now() + skew }, window: null };
}

/** The graph is still drawn if its exemplars fail. */
async function exemplarsOf(
  { options, window }: Request,
  signal: AbortSignal,
): Promise<{ exemplars: Exemplar[]; warnings: string[]; failure?: string }> {
  if (!window || !options.exemplars || options.tab !== 'graph') {
    return { exemplars: [], warnings: [] };
  }
  return queryExemplars(options, window, signal).catch((error: unknown) => {
    return { exemplars: [], warnings: [], failure: asApiError(error).message };
  });
}

/** Any failure as an error that the page can show. */
export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError('page', String(error));
}

function windowOf(options: PanelOptions): Window {
  // The node rounds times to milliseconds. Points between the graph's steps would leave gaps.
  const end = Math.round(options.end ?? Date.now());
  const step = Math.max(1, Math.round((options.step ?? autoStep(options.range)) * 1000)) / 1000;
  return { start: end - wholeSteps(options.range, step) * 1000, end, step };
}

let nextId = 1;

/** All panels, in order. */
export const panels = signal<Panel[]>([]);

/** Adds a panel and runs it. By default it is empty, with the settings of the last one. */
export function addPanel(options?: PanelOptions): void {
  if (panels.value.length >= PANELS_MAX) return;
  const last = panels.value.at(-1)?.options.peek() ?? DEFAULTS;
  const panel = new Panel(options ?? { ...last, expr: '' });
  panel.wantsFocus = true;
  panels.value = [...panels.value, panel];
  saveAddress();
  if (options) void panel.run();
}

/** Takes a panel away; the last one is emptied instead. */
export function removePanel(panel: Panel): void {
  panel.cancel();
  const rest = panels.value.filter((other) => other !== panel);
  panels.value = rest.length > 0 ? rest : [new Panel({ ...DEFAULTS })];
  rest.at(-1)?.field.peek()?.focusAt(Infinity);
  saveAddress();
}

/** Opens the panels of the address and asks for their answers. */
export function loadAddress(): void {
  panels.value.forEach((panel) => panel.cancel());
  const found = decodePanels(location.search);
  panels.value = (found.length > 0 ? found : [{ ...DEFAULTS }]).map(
    (options) => new Panel(options),
  );
  for (const panel of panels.value) {
    if (panel.options.peek().expr !== '') void panel.run();
  }
}

function saveAddress(): void {
  const search = encodePanels(panels.peek().map((panel) => panel.options.peek()));
  if (search !== location.search) history.pushState(null, '', search);
}
