// Adds the session's credentials and the selected cluster to requests.
import { route } from '../lib/router';
import type { Me } from './accounts';
import { ApiError, etagOf, send, type Options } from './http';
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

async function call<T>(
  method: string,
  url: string,
  options: Options & { cluster?: string },
  basedOn?: object,
): Promise<T> {
  if (standalone) return send(method, url, options);
  const cluster = options.cluster ?? route.get().params.cluster;
  const etag = basedOn && etagOf(basedOn);
  const headers = {
    ...(cluster && { 'X-Queen-Act-Cluster': encodeURIComponent(cluster) }),
    ...(etag && { 'If-Match': etag }),
  };
  const transport = /^\/(api|streams)\/v1\//.test(url) ? sendWithToken : sendWithCookie;
  try {
    return await transport<T>(method, url, { ...options, headers });
  } catch (error) {
    const { state } = session.get();
    if (unauthorized(error) && state !== 'expired') session.set({ state: state === 'in' ? 'expired' : 'out' });
    if (error instanceof ApiError && error.status === 412)
      error.message = 'Someone else has changed this since you opened it. Close this dialog to see the current values.';
    if (error instanceof ApiError && error.field) error.message = explainLimitError(error.message, error.field);
    throw error;
  }
}

/**
 * `basedOn` is a resource that `get` returned. The write is refused if that resource has changed since.
 * `cluster` replaces the selected cluster.
 */
export const api = {
  get: <T>(url: string, signal?: AbortSignal) => call<T>('GET', url, { signal }),
  post: <T>(url: string, body?: Options['body'], cluster?: string) => call<T>('POST', url, { body, cluster }),
  put: <T>(url: string, body: object | string, basedOn?: object) => call<T>('PUT', url, { body }, basedOn),
  patch: <T>(url: string, body: object, basedOn?: object) => call<T>('PATCH', url, { body }, basedOn),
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
