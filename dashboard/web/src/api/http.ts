import { parseKeepingPayloads } from '../lib/json';

const timeoutMs = 30_000;

/** The servers' error envelope. */
interface Envelope {
  error?: string;
  code?: string;
  field?: string;
  request_id?: string;
  retry_after_ms?: number;
  payment_url?: string;
  login_url?: string;
  docs?: string;
}

export class ApiError extends Error {
  readonly code?: string;
  readonly field?: string;
  readonly requestId?: string;
  readonly retryAfterMs?: number;
  readonly paymentURL?: string;
  readonly loginURL?: string;
  readonly docs?: string;

  /** Status 0 means that the error arose in the browser. */
  constructor(
    body: Envelope,
    readonly status = 0,
  ) {
    super(body.error ?? `The server responded with status ${status}.`);
    this.code = body.code;
    this.field = body.field;
    this.requestId = body.request_id;
    this.retryAfterMs = body.retry_after_ms;
    this.paymentURL = body.payment_url;
    this.loginURL = body.login_url;
    this.docs = body.docs;
  }
}

/** Whether a write that failed with this error may have been carried out. */
export const isUnconfirmed = ({ status }: ApiError) => status === 0 || status >= 500;

/** Whether the response to a write was lost on its way to the browser or to a proxy. */
export const isLost = ({ code, status }: ApiError) => code === 'response_lost' || status === 502 || status === 504;

/** An ETag, or the `version` that a queue route returned. 0 stands for a resource that does not exist. */
export type Version = string | number;

export const invalid = (field: string, error: string) => new ApiError({ field, error });

export function toApiError(error: unknown): ApiError {
  return error instanceof ApiError
    ? error
    : new ApiError({ error: error instanceof Error ? error.message : String(error) });
}

/** A template tag that escapes each value as one path segment. */
export const path = (text: TemplateStringsArray, ...names: string[]) =>
  String.raw(text, ...names.map(encodeURIComponent));

export interface Options {
  /** A string is sent as it is, anything else as JSON. */
  body?: object | string;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

const etags = new WeakMap<object, string | null>();

/** The version of a resource that `send` returned. */
export const etagOf = (resource: object) => etags.get(resource);

const ages = new WeakMap<object, number>();

/** How many seconds old a result of `send` was when it arrived. The server reuses the statistics of large clusters. */
export const ageOf = (result: unknown) => (result instanceof Object && ages.get(result)) || 0;

let clockOffsetMs = 0;

/** The time on the server, as of the last response that had one. */
export const serverNow = () => Date.now() + clockOffsetMs;

function readClock({ headers }: Response) {
  const offset = Date.parse(headers.get('Date') ?? '') + 500 - Date.now(); // the header has whole seconds
  if (!isNaN(offset)) clockOffsetMs = Math.abs(offset) > 2000 ? offset : 0;
}

export async function send<T>(method: string, url: string, { body, headers, signal }: Options = {}): Promise<T> {
  // Browsers resolve dot segments, even escaped ones, which would address a different resource.
  if (/^[^?]*\/\.\.?(?:[/?]|$)/.test(url))
    throw new ApiError({ error: 'A browser cannot address the names "." and "..".' });
  let response: Response, text: string;
  try {
    response = await fetch(url, {
      method,
      headers: {
        ...(body !== undefined && { 'Content-Type': 'application/json' }),
        // Without this, the server only warns of a guessable password, or of a setting that has no effect.
        ...(/^\/(auth|api\/console|api\/admin)\//.test(url) && { Prefer: 'handling=strict' }),
        ...headers,
      },
      body: typeof body === 'object' ? JSON.stringify(body) : body,
      signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]),
    });
    readClock(response);
    text = await response.text();
  } catch {
    if (method === 'GET') throw new ApiError({ error: 'The server did not respond.' });
    const error = 'The server did not respond. The change may have been made; check before you try again.';
    throw new ApiError({ error, code: 'response_lost' });
  }
  if (response.ok && response.headers.get('Content-Type')?.startsWith('text/csv')) return text as T;
  const isJSON = response.headers.get('Content-Type')?.includes('json');
  if (!response.ok || (text && !isJSON))
    throw new ApiError(isJSON ? (JSON.parse(text) as Envelope) : {}, response.status);
  if (url === '/api/v1/kv' || url === '/streams/v1/state/get') return parseKeepingPayloads(text, 'value') as T;
  const result = (url.startsWith('/api/v1/') ? parseKeepingPayloads(text) : JSON.parse(text || 'null')) as T;
  if (result instanceof Object) {
    etags.set(result, response.headers.get('ETag'));
    ages.set(result, Number(response.headers.get('Age')));
  }
  return result;
}
