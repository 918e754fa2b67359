import { useEffect, useRef, useState } from 'preact/hooks';
import { typingDelay } from '../lib/settled';
import { Store, useStore } from '../lib/store';
import { api } from './client';
import { ageOf, toApiError, type ApiError } from './http';

/** Polling intervals in milliseconds. */
export const live = 3000;
export const slow = 15_000;

/** While loading, neither data nor error is set. After a failed refresh both are, and `at` dates the data. */
export interface Query<T> {
  data?: T;
  error?: ApiError;
  at?: number;
  /** The data came from a background poll, not from something that the user did. */
  polled?: boolean;
  /** How many seconds old the data was when it arrived. */
  age?: number;
}

/** A query for a value that is derived from the data of another. */
export function mapQuery<T, U>(query: Query<T>, derive: (data: T) => U): Query<U> {
  return { ...query, data: query.data === undefined ? undefined : derive(query.data) };
}

const refreshes = new Store(0);

/** Reloads everything on screen. */
export const refresh = () => refreshes.set(refreshes.get() + 1);

/** Counts the calls of refresh. Results that were kept from before one may be out of date. */
export const useRefreshCount = () => useStore(refreshes);

/**
 * Loads a URL, and reloads it every `interval` ms while the tab is visible. A null URL loads nothing.
 * Requests never overlap, a slow server is polled less often, and Retry-After is honoured.
 * `fetcher` must keep its identity between renders.
 */
export function useQuery<T>(
  url: string | null,
  interval?: number | ((data?: T) => number),
  fetcher: (url: string, signal: AbortSignal) => Promise<T> = api.get,
): Query<T> {
  const [state, setState] = useState<Query<T> & { url?: string }>({});
  const pace = useRef(interval);
  pace.current = interval;
  useEffect(() => {
    if (url === null) return;
    let timer: number | undefined;
    let controller: AbortController | undefined;
    const stop = () => {
      clearTimeout(timer);
      controller?.abort();
    };
    const tick = () => {
      if (document.hidden) timer = window.setTimeout(tick, 500);
      else void load(true);
    };
    const load = async (polled = false) => {
      stop();
      const { signal } = (controller = new AbortController());
      const started = performance.now();
      const result: Query<T> = await fetcher(url, signal).then(
        (data) => ({ data, error: undefined, at: Date.now(), age: ageOf(data), polled }),
        (error: unknown) => ({ error: toApiError(error) }),
      );
      if (signal.aborted) return;
      setState((old) => ({ ...(old.url === url && old), ...result, url }));
      const pause = typeof pace.current === 'function' ? pace.current(result.data) : pace.current;
      const wait = Math.max(pause ?? 0, result.error?.retryAfterMs ?? 0);
      if (wait) timer = window.setTimeout(tick, Math.max(wait, 2 * (performance.now() - started)));
    };
    if (typingDelay()) timer = window.setTimeout(() => void load(), typingDelay());
    else void load();
    const unsubscribe = refreshes.subscribe(() => void load());
    return () => {
      stop();
      unsubscribe();
    };
  }, [url, fetcher]);
  return state.url === url ? state : {};
}

const manyRows = 1000;

export const paceFor = (rows: number) => (rows > manyRows ? slow : live);

/** Polls a list that the server returns whole: live while it is short, slowly once it has many rows. */
export function useSizedQuery<T>(url: string, rows: (data: T) => number): Query<T> {
  return useQuery<T>(url, (data) => paceFor(data ? rows(data) : 0));
}
