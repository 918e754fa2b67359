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

/** The address of a page, in the current cluster unless params name another. */
export const href = (page: string, params: Params = {}) =>
  withQuery(base + page, { cluster: route.get().params.cluster, ...params });

/** The address of the current page with some parameters changed. */
export const here = (params: Params) => href(route.get().page, { ...route.get().params, ...params });

export function navigate(url: string, { replace = false } = {}) {
  history[replace ? 'replaceState' : 'pushState'](null, '', url);
  route.set(read());
}

export const setParams = (params: Params) => navigate(here(params), { replace: true });

/** Follows the browser's history and handles clicks on links between pages without a reload. */
export function startRouter() {
  addEventListener('popstate', () => route.set(read()));
  addEventListener('click', (event) => {
    const url = (event.target as Element).closest('a')?.getAttribute('href');
    if (!url?.startsWith(base) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    navigate(url);
  });
}
