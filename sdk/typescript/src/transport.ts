import { parseExact } from './bigint.js';
import { now, runFakeTicksDuring, startTimer } from './clock.js';
import {
  AuthenticationError,
  describe,
  integer,
  invalidArgument,
  InvalidRequestError,
  isError,
  PermissionError,
  QueengateError,
  RateLimitError,
  UnavailableError,
} from './errors.js';
import { abortable, Connections, type HttpResponse, type Pending, type ResponseHeaders } from './http.js';
import { checkOptions } from './options.js';
import { Retry, retryAfterMs } from './retry.js';
import { fetchIgnoresCaller, isDenoOrBun } from './runtime.js';
import { CallerLeftError } from './shared-request.js';
import { GENERAL_SLOTS, LEASE_SLOTS, Slots } from './slots.js';
import { onAbort, sleep } from './time.js';
import { CallToken, type HeldToken, TokenSource } from './token.js';
import { createGuard } from './tracing/guard.js';
import { type Tracer, tracerSource } from './tracing/tracer.js';
import { version } from './version.js';
import { SeenWarnings, WARNINGS_PAGE } from './warnings.js';
import type * as wire from './wire.js';
import { type OrderedCall, WriteOrder } from './write-order.js';

/** Receives the failures that the SDK survives, with the error's text in the message, and advice, which has no error. */
export interface Logger {
  warn(message: string, error: unknown): void;
}

export interface ClientOptions {
  /** The cluster's address, such as `https://acme.example.com`. */
  url: string;
  /**
   * An API key or token. A function is called for every push and request, so it should cache its token. After a 401 it
   * is called again, and the request is repeated once if the token differs. Consumers retry it for 30 seconds.
   */
  key?: string | (() => string | Promise<string>);
  /** Is called after a 401 and before `key`, so that a cache can drop the token. Requests refused together cause one call. */
  onTokenRefused?: (token: string) => void | Promise<void>;
  /** The slug or id of the cluster. A token needs it on a host that several clusters share. */
  cluster?: string;
  /** How long a call retries while the service is unavailable. Default: 30,000. */
  retryMs?: number;
  /** How long one request may take, in addition to a pop's wait. Default: 30,000. */
  timeoutMs?: number;
  /**
   * During a database outage, pushes to unordered queues are `buffered`, and the others are retried. With true, all are
   * buffered, which can change their order. With false, none is.
   */
  spool?: boolean;
  /** Default: `console`. */
  logger?: Logger;
  /** Replaces the global `fetch`, for example to use a proxy. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /** With false, the client adds no spans and no trace headers even if the application uses OpenTelemetry. */
  tracing?: boolean;
}

export interface CallOptions {
  /** Ends the call with the code `aborted`. It may still take effect; see the error's `outcome`. */
  signal?: AbortSignal;
}

export interface SendOptions extends CallOptions {
  /** Set if the key function has been called ahead of the request. */
  held?: HeldToken;
  /** Set if several callers share the request; see `sendForWaiting`. */
  callerLeft?: () => boolean;
}

export interface Call<T> extends SendOptions {
  method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  /** Default: `general`. A read that waits takes no slot. */
  slots?: 'general' | 'lease' | 'none';
  /** It renews or settles messages, so its failure can be an outage report. */
  underLease?: boolean;
  /** The path below /api/v1. */
  path: string;
  query?: Record<string, string | number | boolean | undefined>;
  body?: string;
  /** Returns the body without the added trace headers. That is sent if `body` is refused as too large. */
  untraced?: () => string;
  /** Whether sending it again is harmless if it has taken effect. Default: only for GET. */
  repeatable?: boolean;
  /** Lets it be repeated before this time, by `Date.now()`. The monotonic clock stops while a machine is suspended. */
  repeatUntil?: number;
  /** The resources that it overwrites; see `WriteOrder`. */
  writes?: string[];
  retry?: Retry;
  timeoutMs?: number;
  /**
   * Set if the response may carry or renew leases. An attempt that exceeds `timeoutMs` then calls it, gives up its slot
   * and goes on until the client's timeout.
   */
  onOverdue?: () => void;
  /** Set for a consumer's pop. It gets the id of each attempt that may have leased messages without delivering them. */
  onLost?: (popId: string) => void;
  /** Finds a failure inside a successful response, so that it is retried like any other. */
  check?: (reply: Reply<T>) => QueengateError | undefined;
}

export interface Reply<T> {
  status: number;
  headers: ResponseHeaders;
  requestId: string | undefined;
  text: string;
  /** Undefined for status 204. */
  body: T;
  /** Whether an earlier attempt may have taken effect. */
  unsure: boolean;
  /** When this attempt began, by `now()`. */
  sentAt: number;
}

// How Node, Bun and Deno report that no connection was made, so that nothing was sent.
const NOT_CONNECTED = /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|ConnectionRefused|error \(Connect\)/;

// How they report that the peer has refused or closed a connection.
const CONNECTION_ENDED = /ECONNREFUSED|ECONNRESET|EPIPE|UND_ERR_SOCKET|connection ?(refused|reset|closed)/i;
const REQUEST_FAILED = 'request failed';
const TOO_LATE = 'a response was lost, and it is too late to repeat the request safely';

const ERROR_CLASSES: Partial<Record<number, typeof QueengateError>> = {
  400: InvalidRequestError,
  401: AuthenticationError,
  403: PermissionError,
  413: InvalidRequestError,
  429: RateLimitError,
};

/** These statuses mean the same when a proxy sends them. */
const ABOUT_THE_REQUEST = [413, 414, 429, 431];

const NO_ROUTE_CODES = ['route_blocked', 'no_such_route'];
const OUTAGE_CODES = ['database_unavailable', 'broker_unavailable', 'cluster_moving'];
/** How long outage reports can keep a lease beyond its expiry. */
export const MAX_OUTAGE_MS = 600_000;

/** Sends requests and retries them. */
export class Transport {
  readonly timeoutMs: number;
  readonly retryMs: number;
  readonly pushQuery: Record<string, boolean>;
  readonly tracer: () => Tracer | undefined;
  /** Undefined without a key function. */
  readonly tokens: TokenSource | undefined;
  readonly order = new WriteOrder((event) => this.warn(event));
  readonly #base: string;
  readonly #options: ClientOptions;
  readonly #warnings = new SeenWarnings();
  readonly #connections: Connections;
  readonly #slots = { general: new Slots(GENERAL_SLOTS), lease: new Slots(LEASE_SLOTS), none: undefined };
  #outageReportedAt = -Infinity;
  #gatewayDownAt = -Infinity;
  #urlWorks = false;

  constructor(options: ClientOptions) {
    checkOptions(
      options,
      'url',
      'key',
      'onTokenRefused',
      'cluster',
      'retryMs',
      'timeoutMs',
      'spool',
      'logger',
      'fetch',
      'tracing',
    );
    if (!/^https?:\/\/[^\s/?#@]+(\/[^\s?#]*)?$/i.test(options.url) || !URL.canParse(options.url)) {
      throw invalidArgument('url must be an http or https address without credentials or a query');
    }
    if (options.cluster && !/^[!-~]+$/.test(options.cluster)) throw invalidArgument('cluster must be a slug or an id');
    this.#base = options.url.replace(/\/+$/, '');
    this.#options = options;
    this.#connections = new Connections(options.fetch);
    this.timeoutMs = integer('timeoutMs', options.timeoutMs ?? 30_000, 1, 86_400_000);
    this.retryMs = integer('retryMs', options.retryMs ?? 30_000, 0);
    const { key, onTokenRefused } = options;
    const warn = (event: string, error: unknown) => this.warn(event, error);
    this.tokens = typeof key === 'function' ? new TokenSource(key, onTokenRefused, this.timeoutMs, warn) : undefined;
    this.pushQuery = options.spool === undefined ? { spool: false, spoolUnordered: true } : { spool: options.spool };
    const guard = createGuard(warn);
    this.tracer = options.tracing === false ? () => undefined : tracerSource(options.url, guard);
  }

  /** False if `fetch` could depend on the caller's context, such as its user or trace. */
  get sameForAllCallers(): boolean {
    return !this.#options.fetch && fetchIgnoresCaller(Boolean(this.tracer()));
  }

  warn(event: string, error?: unknown): void {
    const logger: { warn(message: string, ...error: unknown[]): void } = this.#options.logger ?? console;
    if (error === undefined) logger.warn(`queengate: ${event}`);
    else logger.warn(`queengate: ${event}: ${describe(error)}`, error);
  }

  /** Takes the code with which a renewal, an ack or a commit has failed, and remembers if it reports an outage. */
  recordOutage(code = ''): void {
    if (OUTAGE_CODES.includes(code)) this.#outageReportedAt = now();
  }

  /**
   * Returns when to give a lease up. The server extends leases after an outage, so its reports postpone that. A gateway
   * that is down for this worker may serve others, so that must not prolong a handler of an ordered partition.
   */
  leaseDeadline(renewedAt: number, leaseMs: number, withGatewayDown = false): number {
    const expiry = renewedAt + leaseMs;
    const reportedAt = Math.max(this.#outageReportedAt, withGatewayDown ? this.#gatewayDownAt : -Infinity);
    return Math.max(expiry, Math.min(reportedAt + leaseMs, expiry + MAX_OUTAGE_MS));
  }

  /**
   * Runs `work` once the client's earlier calls that write the same resources have ended. In an outage, the wait lasts
   * about as long as the call's own attempts would have. `unsent` then gets the error.
   */
  async inOrder<T>(
    { writes = [], signal, underLease, kind }: Pick<Call<T>, 'writes' | 'signal' | 'underLease'> & { kind?: string },
    work: (call: OrderedCall) => Promise<T>,
    unsent: (error: QueengateError) => T | Promise<T> = (error) => Promise.reject(error),
  ): Promise<T> {
    const call = { writes, kind, behind: 0 };
    this.order.join(call);
    try {
      const error = call.behind > 0 ? await this.awaitTurn(call, signal, underLease) : undefined;
      return await (error ? unsent(error) : work(call));
    } finally {
      this.order.leave(call);
    }
  }

  /** Waits until a call that has joined the order may start. Resolves to an error if the wait has failed. */
  async awaitTurn(call: OrderedCall, signal?: AbortSignal, underLease = false): Promise<QueengateError | undefined> {
    const timeoutMs = underLease ? Infinity : this.timeoutMs + this.retryMs;
    const obstacle = 'earlier calls write the same id or key';
    const cancelWarning = this.order.warnIfSlow(call);
    const waiting = this.#slots.general.waitFor((grant) => (call.onReady = grant), obstacle, timeoutMs);
    return waitOrAbort(waiting, signal).finally(cancelWarning);
  }

  send<T>(call: Call<T>): Promise<Reply<T>> {
    return call.writes?.length ? this.inOrder(call, () => this.#send(call)) : this.#send(call);
  }

  async #send<T>(call: Call<T>): Promise<Reply<T>> {
    const url = `${this.#base}/api/v1${call.path}${queryString(call.query)}`;
    const retry = call.retry ?? new Retry(this.retryMs);
    const repeatable = call.repeatable ?? call.method === 'GET';
    const mayRepeat = () => repeatable || Date.now() < (call.repeatUntil ?? -Infinity);
    const obstacle = () => {
      if (!retry.unsure) return call.callerLeft?.() ? new CallerLeftError() : undefined;
      return mayRepeat() ? undefined : new UnavailableError(TOO_LATE, { code: 'connection_failed' });
    };
    const token = this.tokens && new CallToken(this.tokens, call.held);
    for (;;) {
      const popId = call.onLost && crypto.randomUUID();
      const reply = await this.#attempt(url, call, token, repeatable, obstacle, popId);
      if (!(reply instanceof QueengateError)) token?.accepted();
      const error = reply instanceof QueengateError ? reply : call.check?.(reply);
      if (popId && (error ? mayHaveLeased(error) : isDegraded(reply as Reply<T>))) call.onLost?.(popId);
      if (!error) return Object.assign(reply as Reply<T>, { unsure: retry.unsure });
      if (token?.shouldRenew(error)) continue;
      if ((call.onLost || call.underLease) && (await token?.waitOutRefusal(error, call.signal))) continue;
      if (error.status === 503 && call.underLease) this.recordOutage(error.code);
      if (call.underLease && gatewayDown(error)) this.#gatewayDownAt = now();
      if (error.status === 413 && call.untraced) {
        return this.#send({ ...call, retry, body: call.untraced(), untraced: undefined });
      }
      const pause = retry.next(error, mayRepeat());
      if (pause === undefined) throw error;
      await sleep(pause, call.signal);
    }
  }

  /** Sends one operation to a route that takes a list of them, and returns its result. */
  async operate<T>(
    path: string,
    operation: string,
    repeatable: boolean,
    options: Pick<Call<T>, keyof SendOptions | 'slots' | 'repeatUntil' | 'writes'> = {},
    untraced?: () => string,
  ): Promise<T> {
    const { body } = await this.send<{ results: [T] }>({
      method: 'POST',
      path,
      body: `{"operations":[${operation}]}`,
      untraced: untraced && (() => `{"operations":[${untraced()}]}`),
      repeatable,
      repeatUntil: options.repeatUntil,
      signal: options.signal,
      held: options.held,
      callerLeft: options.callerLeft,
      slots: options.slots,
      writes: options.writes,
    });
    return body.results[0];
  }

  async #attempt<T>(
    url: string,
    call: Call<T>,
    token: CallToken | undefined,
    repeatable: boolean,
    obstacle: () => QueengateError | undefined,
    popId: string | undefined,
  ): Promise<Reply<T> | QueengateError> {
    const { method, body, signal, timeoutMs = this.timeoutMs } = call;
    let slots = this.#slots[call.slots ?? 'general'];
    if (slots && !slots.tryAcquire()) {
      const error = await waitOrAbort(slots.wait(timeoutMs), signal);
      if (error) return error;
    }
    const sentAt = now();
    let pending: Pending<unknown> | undefined;
    let poolGeneration: number | undefined;
    let status: number | undefined;
    const timeOut = (ms: number) => pending?.abort(new Error(`no response within ${ms} ms`));
    let cancelTimer = startTimer(() => {
      if (poolGeneration !== undefined) this.#connections.replacePool(poolGeneration);
      if (!call.onOverdue || timeoutMs >= this.timeoutMs) return timeOut(timeoutMs);
      cancelTimer = startTimer(() => timeOut(this.timeoutMs), this.timeoutMs - timeoutMs);
      slots?.release(undefined);
      slots = undefined;
      call.onOverdue();
    }, timeoutMs);
    const unsubscribe = onAbort(signal, () => pending?.abort(signal?.reason as Error));
    try {
      let key = typeof this.#options.key === 'function' ? undefined : this.#options.key;
      if (token && !signal?.aborted) {
        key = await (pending = abortable(token.next())).result;
        const refusal = token.use(key);
        if (refusal) return refusal;
      }
      if (signal?.aborted) throw signal.reason;
      const unsent = obstacle();
      if (unsent) return unsent;
      const headers = requestHeaders(key, this.#options.cluster);
      if (popId) headers['x-pop-id'] = popId;
      poolGeneration = this.#connections.generation;
      const request = (pending = this.#connections.send({ url, method, headers, body, repeatable }));
      runFakeTicksDuring(request.result);
      const response = await request.result;
      status = response.status;
      const warnings = response.headers.get('x-queen-warning');
      if (warnings) {
        const see = response.headers.get('link')?.includes(`<${WARNINGS_PAGE}>`)
          ? ` (see ${this.#base}${WARNINGS_PAGE})`
          : '';
        for (const text of this.#warnings.add(warnings)) this.warn(`server warning: ${text}${see}`);
      }
      const reply = parseResponse<T>(response, sentAt, this.#base, this.#urlWorks);
      this.#urlWorks ||= !(reply instanceof QueengateError);
      return reply;
    } catch (cause) {
      const sent = poolGeneration !== undefined;
      if (!sent && cause instanceof InvalidRequestError) return cause;
      const reason = causeChain(cause);
      const outcome = sent && !NOT_CONNECTED.test(reason) ? 'unknown' : 'none';
      return signal?.aborted
        ? aborted(outcome, cause)
        : new UnavailableError(`${sent ? REQUEST_FAILED : 'cannot get a key'}: ${reason}`, {
            code: 'connection_failed',
            outcome,
            cause,
          });
    } finally {
      slots?.release(status);
      cancelTimer();
      unsubscribe();
    }
  }
}

/**
 * Whether the gateway's host or proxy has said that it is not running. A TCP balancer does so by closing the connection.
 * A timeout or a failed DNS lookup does not count, because this client may be the one that is cut off.
 */
function gatewayDown({ code, status, requestId, message }: QueengateError): boolean {
  if (code === 'connection_failed') return message.startsWith(REQUEST_FAILED) && CONNECTION_ENDED.test(message);
  return code === 'invalid_response' && status >= 502 && status <= 504 && !requestId;
}

/** Deno and Bun resend a pop whose connection broke, so a refused connection may hide an earlier attempt. */
function mayHaveLeased(error: QueengateError): boolean {
  return error.outcome === 'unknown' || (isDenoOrBun && gatewayDown(error));
}

/** Resolves to an error if the wait has failed. */
async function waitOrAbort(waiting: Pending<void>, signal?: AbortSignal): Promise<QueengateError | undefined> {
  const unsubscribe = onAbort(signal, () => waiting.abort(aborted('none', signal?.reason)));
  try {
    await waiting.result;
    return undefined;
  } catch (error) {
    return error as QueengateError;
  } finally {
    unsubscribe();
  }
}

export function aborted(outcome: QueengateError['outcome'], cause: unknown): QueengateError {
  return new QueengateError('the call was aborted', { code: 'aborted', outcome, cause });
}

function requestHeaders(key: string | undefined, cluster: string | undefined): Record<string, string> {
  const headers: Record<string, string> = {
    'content-type': 'application/json',
    'user-agent': `queengate-typescript/${version}`,
  };
  if (cluster) headers['x-queen-act-cluster'] = cluster;
  if (key === undefined) return headers;
  // fetch would quote an invalid key in its error.
  if (!/^[!-~]+$/.test(key)) throw invalidArgument('key must be printable ASCII without spaces or line breaks');
  headers.authorization = `Bearer ${key}`;
  return headers;
}

function parseResponse<T>(
  { status, headers, text }: HttpResponse,
  sentAt: number,
  base: string,
  urlWorks: boolean,
): Reply<T> | QueengateError {
  const requestId = headers.get('x-queen-request-id') ?? undefined;
  let body: unknown;
  try {
    body = parseExact(text);
  } catch {
    // An empty response, or the error page of a proxy.
  }
  if (status >= 200 && status < 300) {
    if (status === 204 || (typeof body === 'object' && body !== null)) {
      return { status, headers, requestId, text, body: body as T, unsure: false, sentAt };
    }
    return invalidResponse({ status, requestId });
  }
  const claimed = (body ?? {}) as Partial<wire.Error & { reason: unknown }>;
  const ours = typeof claimed.error === 'string' && typeof claimed.code === 'string';
  const refusal = ours ? claimed : {};
  // A reverse proxy may answer 404 while its backend restarts.
  const outage = urlWorks && !ours && !requestId && !ABOUT_THE_REQUEST.includes(status);
  const Class = outage || status >= 500 ? UnavailableError : (ERROR_CLASSES[status] ?? QueengateError);
  let message = refusal.error ?? `HTTP ${status} ${text.slice(0, 200)}`.trim();
  const reason = typeof refusal.reason === 'string' ? refusal.reason : undefined;
  if (reason) message += ` (reason: ${reason})`;
  let docsUrl = typeof refusal.docs === 'string' && refusal.docs.startsWith('/docs/') ? base + refusal.docs : undefined;
  const noRoute = ours ? NO_ROUTE_CODES.includes(refusal.code ?? '') : status === 404 || status === 405;
  // A path can be a proxy's prefix, so it is suspected only until a request has succeeded.
  if (noRoute && !urlWorks && new URL(base).pathname !== '/') {
    message += `; check the url: it has the path ${new URL(base).pathname}, but a cluster's address usually has none`;
    docsUrl = undefined;
  }
  return new Class(message, {
    code: refusal.code ?? (status === 429 ? 'rate_limited' : 'invalid_response'),
    status,
    outcome: refusal.outcome ?? (status < 500 ? 'none' : 'unknown'),
    reason,
    limit: refusal.limit,
    requestId: requestId ?? refusal.request_id,
    docsUrl,
    retryAfterMs: refusal.retry_after_ms || retryAfterMs(headers),
  });
}

/** Whether a reply is the empty one that a pop gets while the cell cannot serve it. */
export function isDegraded({ headers }: Pick<Reply<unknown>, 'headers'>): boolean {
  return Boolean(headers.get('x-queen-degraded'));
}

export function invalidResponse({ status, requestId }: { status: number; requestId?: string }): UnavailableError {
  const details = { code: 'invalid_response', status, requestId, outcome: 'unknown' } as const;
  return new UnavailableError('the response is not from the Queengate API; check the url', details);
}

/** Joins the messages and codes of an error and its causes. The error of fetch itself says only "fetch failed". */
function causeChain(error: unknown): string {
  const parts = [];
  for (let at = error; at !== undefined && parts.length < 4; at = isError(at) ? at.cause : undefined) {
    const code = isError(at) && 'code' in at && typeof at.code === 'string' ? ` (${at.code})` : '';
    parts.push(describe(at) + code);
  }
  return parts.join(': ');
}

function escape(text: string): string {
  try {
    return encodeURIComponent(text);
  } catch (error) {
    throw invalidArgument(`${JSON.stringify(text)} has an unpaired surrogate`, error);
  }
}

/** Encodes a name as one path segment. */
export function segment(name: string): string {
  // A URL drops these segments even when they are percent-encoded, which would address another route.
  if (!name || name === '.' || name === '..') throw invalidArgument(`${JSON.stringify(name)} is not a valid name`);
  return escape(name);
}

function queryString(query: Call<unknown>['query'] = {}): string {
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${escape(String(value))}`],
  );
  return pairs.length > 0 ? `?${pairs.join('&')}` : '';
}
