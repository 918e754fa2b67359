// Sends one HTTP request. On Node it calls the dispatcher below `fetch`, which avoids the CPU cost of web streams and keeps
// the connection pool, proxy and certificates that `fetch` would use.
import { createFetchPool, type Dispatcher, type FetchPool, nodeDispatcher } from './runtime.js';

type Fetch = (url: string, init: RequestInit) => Promise<Response>;

export interface HttpRequest {
  url: string;
  method: string;
  headers: Record<string, string>;
  body: string | undefined;
  /** Whether the runtime may send it twice. */
  repeatable: boolean;
}

export interface ResponseHeaders {
  /** Takes a name in lower case. */
  get(name: string): string | null | undefined;
}

export interface HttpResponse {
  status: number;
  headers: ResponseHeaders;
  text: string;
}

/** An operation that is under way. Unlike an `AbortSignal`, it costs almost nothing to create. */
export interface Pending<T> {
  result: Promise<T>;
  abort(reason: Error): void;
}

/** Lets a caller stop waiting for the application's code, which may never finish. */
export function abortable<T>(work: T | Promise<T>, controller?: AbortController): Pending<T> {
  let fail: (reason: Error) => void;
  const result = new Promise<T>((resolve, reject) => {
    fail = reject;
    Promise.resolve(work).then(resolve, reject);
  });
  return {
    result,
    abort(reason) {
      fail(reason);
      controller?.abort(reason);
    },
  };
}

/** Chooses the connection pool for a client's requests. Until one times out, that is the runtime's default pool. */
export class Connections {
  /** Counts the replaced pools. */
  generation = 0;
  #pool: FetchPool | undefined;

  constructor(private readonly customFetch: Fetch | undefined) {}

  send(request: HttpRequest): Pending<HttpResponse> {
    const dispatcher = this.customFetch ? undefined : nodeDispatcher();
    if (dispatcher) {
      // The application shares undici's Agent, so it must stay open. But it keeps one pool per spelling of an origin, and
      // empties an unused one after four seconds. Other dispatchers, such as mocks, may need the exact origin.
      const otherPool = this.generation % 2 === 1 && dispatcher.constructor.name === 'Agent';
      return dispatch(dispatcher, request, otherPool ? '/' : '');
    }
    const controller = new AbortController();
    const init = { ...this.#pool, signal: controller.signal };
    return abortable(fetchText(this.customFetch ?? fetch, request, init), controller);
  }

  /** Stops using the pool of `generation`, whose connections may all be silent. Its requests in flight go on. */
  replacePool(generation: number): void {
    if (generation !== this.generation || this.customFetch) return;
    this.generation++;
    (this.#pool?.client ?? this.#pool?.session)?.close();
    this.#pool = createFetchPool();
  }
}

async function fetchText(send: Fetch, request: HttpRequest, init: RequestInit): Promise<HttpResponse> {
  const { url, method, headers, body, repeatable } = request;
  const response = await send(url, {
    method,
    headers,
    // Deno resends a request by itself when the connection breaks, unless its body is a Blob.
    body: method !== 'GET' && 'Deno' in globalThis ? new Blob([body ?? '{}']) : body,
    ...init,
    // Following a redirect could turn a POST into a GET.
    redirect: 'manual',
    // Bun may resend a request by itself when a pooled connection breaks. This gives it a new connection.
    ...(!repeatable && { keepalive: false }),
  });
  return { status: response.status, headers: response.headers, text: await response.text() };
}

function dispatch(dispatcher: Dispatcher, request: HttpRequest, originSuffix: string): Pending<HttpResponse> {
  const { url, method, headers, body } = request;
  let abortReason: Error | undefined;
  let disconnect: ((reason: Error) => void) | undefined;
  let fail: (reason: Error) => void;
  const result = new Promise<HttpResponse>((resolve, reject) => {
    fail = reject;
    const { origin, pathname, search } = new URL(url);
    const response = { status: 0, headers: new Map<string, string>(), text: '' };
    const chunks: Uint8Array[] = [];
    dispatcher.dispatch(
      { origin: origin + originSuffix, path: pathname + search, method, headers, body },
      {
        onConnect(abort) {
          disconnect = abort;
          if (abortReason) abort(abortReason);
        },
        onHeaders(status, list) {
          response.status = status;
          for (let i = 0; i < list.length; i += 2) {
            response.headers.set(String(list[i]).toLowerCase(), String(list[i + 1]));
          }
          return true;
        },
        onData(chunk) {
          chunks.push(chunk);
          return true;
        },
        onComplete() {
          response.text = globalThis.Buffer.concat(chunks).toString();
          resolve(response);
        },
        onError: reject,
      },
    );
  });
  return {
    result,
    abort(reason) {
      fail(reason);
      abortReason = new Error('the request was aborted'); // a signal's reason need not be an Error
      disconnect?.(abortReason);
    },
  };
}
