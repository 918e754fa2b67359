// How every form saves: it never overwrites a value that it did not show, and a form that creates never replaces.
import { api } from './client';
import { ApiError, etagOf, isUnconfirmed, toApiError, type Version } from './http';

interface Save<T, Result> {
  url: string;
  /** Replaces a GET of `url`. It returns undefined, or fails with 404, if the resource does not exist. */
  read?: () => Promise<T | undefined>;
  /** The resource as the form showed it. A form that creates has none. */
  opened?: T;
  /** The values that the form shows. A change to any other part of the resource is no conflict. */
  shown?: (resource: T) => unknown;
  /** The field that has the name of a new resource. */
  nameField?: string;
  /** Must fail with 412 unless the resource still has this version. */
  write: (version: Version | undefined, current?: T) => Promise<Result>;
}

/** Queue routes return a version in the body, and the console and admin APIs in the ETag. */
function versionOf(resource: unknown): Version | undefined {
  if (!(resource instanceof Object)) return 0;
  return (resource as { version?: number }).version ?? etagOf(resource) ?? undefined;
}

/** A value for `shown` that selects fields by name. */
export const fields =
  (...names: string[]) =>
  (resource: object) =>
    names.map((name) => (resource as Record<string, unknown>)[name]);

/** Lets a form that opens before the page has reloaded recognize this tab's own change. */
let lastSaved: { form: string; version?: Version } | undefined;

/** What a write without a response was based on. Repeating it is safe, because the server recognizes the repeat. */
let unconfirmed: { form: string; resource?: object } | undefined;

const maxAttempts = 3;

/** Reads the resource, compares it with what the form showed, and writes on condition that it is still as read. */
export async function saveShown<T extends object, Result>(save: Save<T, Result>): Promise<Result> {
  const { url, opened, shown } = save;
  // The id differs if the resource was deleted and created again.
  const describe = (resource?: T) => JSON.stringify(resource ? [fields('id')(resource), shown?.(resource)] : null);
  const form = `${url} ${describe(opened)}`;
  for (let attempt = 1; ; attempt++) {
    const current = await readIfPresent(save);
    const ownChange = opened && current && lastSaved?.form === form && lastSaved.version === versionOf(current);
    const asShown = ownChange || describe(current) === describe(opened);
    const repeats = unconfirmed?.form === form;
    if (!asShown && !repeats) throw conflict(save, current);
    const base = asShown ? current : (unconfirmed?.resource as T | undefined);
    try {
      const result = await save.write(versionOf(base), base);
      lastSaved = { form, version: versionOf(result) };
      unconfirmed = undefined;
      return result;
    } catch (failure) {
      const error = toApiError(failure);
      if (isUnconfirmed(error)) unconfirmed = { form, resource: base };
      if (error.status !== 412) throw error;
      if (!asShown || attempt === maxAttempts) throw conflict(save, current, repeats);
    }
  }
}

async function readIfPresent<T>({ url, read = () => api.get<T>(url) }: Pick<Save<T, unknown>, 'url' | 'read'>) {
  try {
    return await read();
  } catch (error) {
    if (toApiError(error).status === 404) return undefined;
    throw error;
  }
}

function conflict({ opened, nameField }: { opened?: object; nameField?: string }, current?: object, repeats = false) {
  if (!opened)
    return new ApiError({ field: nameField, error: 'One with this name already exists. Nothing was saved.' });
  if (!current) return new ApiError({ error: 'This no longer exists. Nothing was saved.' });
  const who = repeats ? 'Your earlier attempt or someone else' : 'Someone else';
  const error = `${who} has changed this since you opened it. Nothing was saved. Open it again to see the current values.`;
  return new ApiError({ error });
}

/** Saves a form with PATCH. It shows the fields of the patch, and those in `alsoShown`. */
export const patchShown = <T extends object>(url: string, opened: T, patch: object, ...alsoShown: string[]) =>
  saveShown({
    url,
    opened,
    shown: fields(...Object.keys(patch), ...alsoShown),
    write: (version) => api.patch<T>(url, patch, version),
  });

type Members = Partial<Record<string, unknown>>;

/** The servers leave out a switch that is off. */
const sameValue = (a: unknown = false, b: unknown = false) => a === b;

/** Returns `edited`, but with the current value wherever the user has left the opened one as it was. Not for arrays. */
export function rebase<T extends object>(edited: T, opened: object = {}, current: object = {}): T {
  const entries = Object.entries(edited).map(([name, value]: [string, unknown]) => {
    const before = (opened as Members)[name];
    const now = (current as Members)[name];
    if (!(value instanceof Object)) return [name, sameValue(value, before) ? now : value];
    const absent = Object.fromEntries(Object.keys(now ?? {}).map((member) => [member, undefined]));
    return [name, rebase({ ...absent, ...(value as Members) }, before ?? {}, now ?? {})];
  });
  return Object.fromEntries(entries) as T;
}
