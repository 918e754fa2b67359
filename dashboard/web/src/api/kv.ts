import { sameJSON } from '../lib/json';
import { paramsOf, withQuery } from '../lib/router';
import { api } from './client';
import { ApiError } from './http';
import { fields, saveShown } from './save';

export interface Namespace {
  namespace: string;
  keys: number;
  bytes: number;
}

export interface Entry {
  key: string;
  /** JSON text. Absent in lists, and for roles that may not read values. */
  value?: string;
  version: number;
  expiresAt: string | null;
  updatedAt: string;
}

// These reads are POST requests. Their fetchers take the arguments from the query string that identifies them.
export function fetchKeys<Page>(url: string) {
  const args = paramsOf(url);
  return api.post<Page>('/api/v1/resources/kv/list', { ...args, limit: Number(args.limit), keysOnly: true });
}

export const fetchEntry = (url: string) => run({ ...paramsOf(url), op: 'get' });

/** Runs one operation. The value is sent as typed, so that large numbers stay exact. */
async function run(operation: object, value = 'null') {
  const body = `[${JSON.stringify(operation).slice(0, -1)},"value":${value}}]`;
  const { results } = await api.post<{ results: [Entry & { found?: boolean; reason?: string }] }>('/api/v1/kv', body);
  return results[0];
}

/** Sets a key to the JSON text `value`, or deletes it if there is none. `opened` is absent for a new key. */
export function writeKey(ns: string, key: string, opened?: Entry, value?: string, expiry?: object) {
  const url = withQuery('entry', { ns, key });
  return saveShown<Entry, Entry>({
    url,
    read: () => fetchEntry(url).then((entry) => (entry.found ? entry : undefined)),
    opened,
    shown: fields('version'),
    nameField: 'key',
    async write(expect) {
      const result = await run({ op: value === undefined ? 'delete' : 'put', ns, key, expect, ...expiry }, value);
      // KV refuses the repeat of a write too, and returns the current value.
      const repeated = value === undefined ? result.reason === 'absent' : sameJSON(result.value, value);
      if (result.reason && !repeated) throw new ApiError({}, 412);
      return result;
    },
  });
}
