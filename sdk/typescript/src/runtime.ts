// Finds out what the JavaScript runtime offers. Nothing is imported from Node, so the SDK can be bundled for any target.

/** The interface of undici, the HTTP client below Node's `fetch`. */
export interface Dispatcher {
  isMockActive?: boolean;
  dispatch(
    request: { origin: string; path: string; method: string; headers: Record<string, string>; body?: string },
    handler: {
      onConnect(abort: (reason: Error) => void): void;
      /** `headers` alternates between names and values. */
      onHeaders(status: number, headers: { toString(): string }[]): boolean;
      onData(chunk: Uint8Array): boolean;
      onComplete(): void;
      onError(error: Error): void;
    },
  ): unknown;
}

interface Closable {
  close(): void;
}

/** The options with which the `fetch` of Deno or Bun uses a separate connection pool. */
export interface FetchPool {
  client?: Closable;
  session?: Closable;
}

/** Where all copies of undici keep the global dispatcher. The number is the version of its interface. */
const DISPATCHER = Symbol.for('undici.globalDispatcher.1');
/** From undici 8 on, the application's dispatcher is here, and `DISPATCHER` has an adapter for it. */
const DISPATCHER_2 = Symbol.for('undici.globalDispatcher.2');

const globals = globalThis as {
  fetch?: unknown;
  process?: Partial<NodeJS.Process>;
  Deno?: { createHttpClient?: (options: object) => Closable };
  Bun?: { FetchSession?: new () => Closable };
  [DISPATCHER]?: Dispatcher;
  [DISPATCHER_2]?: Pick<Dispatcher, 'isMockActive'>;
};

const initialFetch = globals.fetch;
/** Only its source tells Node's `fetch` from a wrapper that was installed before this module was loaded. */
const isNodeFetch = /internal\/deps\/undici|lazyUndici/.test(String(initialFetch));
/** Tracing libraries subscribe to this channel to add their headers. */
const requestChannel = isNodeFetch
  ? globals.process?.getBuiltinModule?.('node:diagnostics_channel').channel('undici:request:create')
  : undefined;

export const isDenoOrBun = 'Deno' in globals || 'Bun' in globals;

/** Returns the dispatcher that the global `fetch` would use, if that is Node's own. The first `fetch` creates it. */
export function nodeDispatcher(): Dispatcher | undefined {
  return isNodeFetch && globals.fetch === initialFetch ? globals[DISPATCHER] : undefined;
}

/** Reports whether undici's `MockAgent` is active. It sends a request to the network unless the origin matches exactly. */
export function isDispatcherMocked(): boolean {
  return Boolean(globals[DISPATCHER]?.isMockActive ?? globals[DISPATCHER_2]?.isMockActive);
}

/**
 * Reports whether the global `fetch` sends the same for every caller. A wrapper or a tracer may add the caller's context,
 * and edge runtimes tie a request to the event that made it. A tracer does not count if the messages carry the trace.
 */
export function fetchIgnoresCaller(messagesCarryTrace: boolean): boolean {
  if (globals.fetch !== initialFetch) return false;
  return isNodeFetch ? messagesCarryTrace || !requestChannel?.hasSubscribers : isDenoOrBun;
}

/** Returns a new pool, if the global `fetch` accepts one. A wrapper may pass a pool of its own. */
export function createFetchPool(): FetchPool | undefined {
  const { fetch, Deno, Bun } = globals;
  if (fetch !== initialFetch) return undefined;
  if (Deno?.createHttpClient) return { client: Deno.createHttpClient({}) };
  return Bun?.FetchSession && { session: new Bun.FetchSession() };
}
