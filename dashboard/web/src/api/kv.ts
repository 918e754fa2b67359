import { paramsOf } from '../lib/router';
import { api } from './client';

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
export async function run(operation: object, value = 'null') {
  const body = `[${JSON.stringify(operation).slice(0, -1)},"value":${value}}]`;
  const { results } = await api.post<{ results: [Entry & { found?: boolean; reason?: string }] }>('/api/v1/kv', body);
  const [result] = results;
  if (result.reason === 'exists') throw new Error('This key already exists.');
  if (result.reason) throw new Error('The key has changed or expired. Close this dialog to see its current state.');
  return result;
}
