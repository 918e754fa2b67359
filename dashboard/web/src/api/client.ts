// Adds the session's credentials and the selected cluster to requests.
import { route } from '../lib/router';
import type { Me } from './accounts';
import { ApiError, isUnconfirmed, send, serverNow, toApiError, type Options, type Version } from './http';
import { explainLimitError } from './limits';
import { session, standalone } from './session';

const unauthorized = (error: unknown) => error instanceof ApiError && error.status === 401;

/** A rejected request is repeated once: a confirmation in any tab may have replaced the session while it was in flight. */
async function sendWithCookie<T>(method: string, url: string, options?: Options): Promise<T> {
  try {
    return await send(method, url, options);
  } catch (error) {
    if (!unauthorized(error) || session.get().state !== 'in') throw error;
    return send(method, url, options);
  }
}

let token: Promise<string> | undefined;

/** Queue routes take a short-lived token instead of the cookie. A rejected one is replaced once. */
async function sendWithToken<T>(method: string, url: string, options: Options, renew = true): Promise<T> {
  const used = (token ??= sendWithCookie<{ token: string }>('POST', '/auth/session-token').then(
    (r) => r.token,
    (error: unknown) => {
      token = undefined;
      throw error;
    },
  ));
  const headers = { ...options.headers, Authorization: `Bearer ${await used}` };
  try {
    return await send(method, url, { ...options, headers });
  } catch (error) {
    if (!renew || !unauthorized(error)) throw error;
    if (token === used) token = undefined;
    return sendWithToken(method, url, options, false);
  }
}

/** The last write to each URL, if its response was lost. */
const lostWrites = new Map<string, { request: string; key: string }>();

/** Called when the user leaves a form: the same request from another form is a new one. */
export const forgetLostWrites = () => lostWrites.clear();

/** A UUID of version 7, which the queue API needs as an Idempotency-Key. */
function newKey() {
  const time = Math.floor(serverNow()).toString(16).padStart(12, '0');
  const random = Array.from(crypto.getRandomValues(new Uint8Array(18)), (byte) => (byte % 16).toString(16)).join('');
  return (time + random).replace(/(.{8})(.{4})(.{3})(.{3})/, '$1-$2-7$3-8$4-');
}

/** Gives a write a key by which the server recognizes a repeat. After a lost response, the same content gets the same key. */
export async function withKey<T>(url: string, content: unknown, write: (key: string) => Promise<T>): Promise<T> {
  const request = JSON.stringify(content);
  const lost = lostWrites.get(url);
  const key = lost?.request === request ? lost.key : newKey();
  lostWrites.delete(url);
  try {
    return await write(key);
  } catch (error) {
    if (key === lost?.key || isUnconfirmed(toApiError(error))) lostWrites.set(url, { request, key });
    throw error;
  }
}

/** Sends a write to the console or admin API. */
const sendOnce = <T>(method: string, url: string, options: Options) =>
  withKey(url, [method, options.body], (key) =>
    sendWithCookie<T>(method, url, { ...options, headers: { ...options.headers, 'Idempotency-Key': key } }),
  );

function transportFor(method: string, url: string) {
  if (/^\/(api|streams)\/v1\//.test(url)) return sendWithToken;
  return method !== 'GET' && url.startsWith('/api/') ? sendOnce : sendWithCookie;
}

async function call<T>(
  method: string,
  url: string,
  { cluster = route.get().params.cluster, version, ...options }: Options & { cluster?: string; version?: Version },
): Promise<T> {
  if (standalone) return send(method, url, options);
  const headers = {
    ...options.headers,
    ...(cluster && { 'X-Queen-Act-Cluster': encodeURIComponent(cluster) }),
    ...(typeof version === 'string' && { 'If-Match': version }),
    ...(version === 0 && { 'If-None-Match': '*' }),
  };
  try {
    return await transportFor(method, url)<T>(method, url, { ...options, headers });
  } catch (error) {
    const { state } = session.get();
    if (unauthorized(error) && state !== 'expired') session.set({ state: state === 'in' ? 'expired' : 'out' });
    if (error instanceof ApiError && error.field) error.message = explainLimitError(error.message, error.field);
    throw error;
  }
}

/**
 * `version` comes from saveShown, and is for the console and admin APIs. Queue routes take it as `expect` in the body.
 * `cluster` replaces the selected cluster.
 */
export const api = {
  get: <T>(url: string, signal?: AbortSignal, cluster?: string) => call<T>('GET', url, { signal, cluster }),
  post: <T>(url: string, body?: Options['body'], cluster?: string) => call<T>('POST', url, { body, cluster }),
  /** For the queue routes that take an Idempotency-Key. Every write to the console or admin API gets one anyway. */
  postOnce: <T>(url: string, body?: object) =>
    withKey(url, [body], (key) => call<T>('POST', url, { body, headers: { 'Idempotency-Key': key } })),
  put: <T>(url: string, body: object | string, version?: Version) => call<T>('PUT', url, { body, version }),
  patch: <T>(url: string, body: object, version?: Version, cluster?: string) =>
    call<T>('PATCH', url, { body, version, cluster }),
  delete: <T>(url: string, cluster?: string) => call<T>('DELETE', url, { cluster }),
};

export function setUser(me: Me, cluster?: string) {
  if (me.user_id !== session.get().me?.user_id) token = undefined;
  session.set({ state: 'in', me, cluster });
}

export async function logOut() {
  await send('POST', '/auth/logout');
  location.assign('/dashboard/'); // a full load leaves nothing of the session in memory
}
