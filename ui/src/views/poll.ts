/** Asks the node again and again, and keeps the last good answer. */

import { useLayoutEffect, useState } from 'preact/hooks';
import type { ApiError } from '../api';
import { checkReady } from '../header';
import { asApiError } from '../panels';

/** The least time that a node gets for an answer. A view that refreshes seldom waits longer. */
const TIMEOUT_MS_MIN = 10_000;

interface Last<T> {
  /** The request that `data` and `error` belong to. */
  path?: string;
  data?: T;
  /** When `data` came. */
  at?: number;
  /** Why the last request failed; `data` is stale then. */
  error?: ApiError;
}

/** What a view knows. */
export interface Poll<T> extends Last<T> {
  /** The answer for a changed address has not come yet. */
  busy: boolean;
  refresh(): void;
}

/** Calls `load` at once, `everyMs` after each answer, and when `path` changes. */
export function usePoll<T>(
  path: string,
  everyMs: number,
  load: (path: string, signal: AbortSignal) => Promise<T>,
): Poll<T> {
  const [last, setLast] = useState<Last<T>>({});
  const [round, setRound] = useState(0);
  const refresh = () => setRound((count) => count + 1);

  // A plain effect would ask only after the first paint.
  useLayoutEffect(() => {
    const request = new AbortController();
    const timeoutMs = Math.max(TIMEOUT_MS_MIN, everyMs);
    let timer = setTimeout(() => request.abort(new Error('timeout')), timeoutMs);
    let wanted = true;

    function finish(outcome: Last<T>): void {
      if (!wanted) return;
      clearTimeout(timer);
      // The answer to another request must not pass for a stale answer to this one.
      setLast((old) => ({ ...(outcome.error && old.path === path && old), ...outcome, path }));
      // The header must not say "ready" above a view that knows better.
      if (round > 0) void checkReady();
      // Each further 401 would open the browser's login dialog again.
      if (outcome.error?.kind !== 'HTTP 401') timer = setTimeout(again, everyMs);
    }

    function again(): void {
      if (document.hidden) document.addEventListener('visibilitychange', again);
      else refresh();
    }

    load(path, request.signal).then(
      (data) => finish({ data, at: Date.now() }),
      (error: unknown) => finish({ error: asApiError(error) }),
    );
    return () => {
      wanted = false;
      clearTimeout(timer);
      request.abort();
      document.removeEventListener('visibilitychange', again);
    };
  }, [path, round]);

  return { ...last, busy: last.path !== path, refresh };
}
