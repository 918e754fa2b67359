// The path selects a page. The cluster, names and filters are query parameters, so any name fits in a link.
import { Store, useStore } from './store';

const base = '/dashboard/';

export type Params = Record<string, string | number | null | undefined>;

function read() {
  const params: Partial<Record<string, string>> = Object.fromEntries(new URLSearchParams(location.search));
  return { page: location.pathname.slice(base.length).replace(/\/$/, ''), params };
}

export const route = new Store(read());

export const useParams = () => useStore(route).params;

/** Appends the parameters that have a value. */
export function withQuery(url: string, params: Params): string {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value ? [`${encodeURIComponent(name)}=${encodeURIComponent(value)}`] : [],
  );
  return pairs.length ? url + (url.includes('?') ? '&' : '?') + pairs.join('&') : url;
}

/** The inverse of withQuery, for fetchers whose URL holds the arguments of another request. */
export const paramsOf = (url: string) => Object.fromEntries(new URL(url, location.origin).searchParams);

/** The address of a page, in the current cluster unless params name another. */
export const href = (page: string, params: Params = {}) =>
  withQuery(base + page, { cluster: route.get().params.cluster, ...params });

/** The address of the current page with some parameters changed. */
export const here = (params: Params) => href(route.get().page, { ...route.get().params, ...params });

/** What the browser keeps with an entry of its history, so that Back finds a page as it was left. */
interface Visit {
  /** The page from which this one was opened. */
  from?: string;
  /** The cursors that lead to the shown page of a list. */
  trail?: { url: string; cursors: string[] };
  searched?: boolean;
}

export const visit = () => (history.state ?? {}) as Visit;
export const remember = (state: Visit) => history.replaceState({ ...visit(), ...state }, '');

export function navigate(url: string, { replace = false } = {}) {
  if (replace) history.replaceState({ from: visit().from }, '', url);
  else history.pushState({ from: href(route.get().page) }, '', url);
  route.set(read());
}

export const setParams = (params: Params) => navigate(here(params), { replace: true });

/** Follows the browser's history and handles clicks on links between pages without a reload. */
export function startRouter() {
  addEventListener('popstate', () => route.set(read()));
  addEventListener('click', (event) => {
    const link = (event.target as Element).closest('a');
    const url = link?.getAttribute('href');
    if (!url?.startsWith(base) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    // The link to a page's parent returns to the list that it was opened from, with its filters and page.
    if (link?.rel === 'up' && visit().from?.split('?')[0] === link.pathname) history.back();
    else navigate(url);
  });
}
