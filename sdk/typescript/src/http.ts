// Sends one HTTP request. On Node it calls the dispatcher below `fetch`, which avoids the CPU cost of web streams and keeps
// the connection pool, proxy and certificates that `fetch` would use.
import { createFetchPool, type Dispatcher, type FetchPool, isDispatcherMocked, nodeDispatcher } from './runtime.js';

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
      // The application shares the dispatcher, so it must stay open. But undici keeps one pool per spelling of an origin,
      // and empties an unused one after four seconds.
      const { generation } = this;
      const url = new URL(request.url);
      if (generation % 2 === 0 || isDispatcherMocked()) return dispatch(dispatcher, request, url, url.origin);
      // The application's own dispatcher may accept only the usual spelling.
      return dispatch(dispatcher, request, url, respellOrigin(url), () => this.replacePool(generation));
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

/** Names the default port, or gives another a leading zero. A path can still follow, as in a request to a proxy. */
function respellOrigin({ protocol, hostname, port }: URL): string {
  return `${protocol}//${hostname}:${port ? `0${port}` : protocol === 'https:' ? 443 : 80}`;
}

/** `onRefused` is called if the request fails before it has a connection. */
function dispatch(
  dispatcher: Dispatcher,
  request: HttpRequest,
  { pathname, search }: URL,
  origin: string,
  onRefused?: () => void,
): Pending<HttpResponse> {
  const { method, headers, body } = request;
  let abortReason: Error | undefined;
  let disconnect: ((reason: Error) => void) | undefined;
  let fail: (reason: Error) => void;
  const result = new Promise<HttpResponse>((resolve, reject) => {
    fail = reject;
    const response = { status: 0, headers: new Map<string, string>(), text: '' };
    const chunks: Uint8Array[] = [];
    dispatcher.dispatch(
      { origin, path: pathname + search, method, headers, body },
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
  if (onRefused) result.catch(() => !disconnect && !abortReason && onRefused());
  return {
    result,
    abort(reason) {
      fail(reason);
      abortReason = new Error('the request was aborted'); // a signal's reason need not be an Error
      disconnect?.(abortReason);
    },
  };
}
