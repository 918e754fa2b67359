import type { Dashboard } from './dashboard';

const isSave = (method: string, url: string, body: string | null) =>
  method !== 'GET' && !/"op":"get"|kv\/list|"dryRun"|auth\/(session-token|login)/.test(`${url} ${body ?? ''}`);

/** Lets the browser's next save reach the server after `before` has run, and drops its response if asked. */
export async function interceptSave(
  ui: Dashboard,
  { before, lose }: { before?: () => Promise<unknown>; lose?: boolean },
) {
  let done = false;
  await ui.page.route(/\/(api|auth)\//, async (route, request) => {
    if (done || !isSave(request.method(), request.url(), request.postData())) return route.fallback();
    done = true;
    await before?.();
    if (!lose) return route.fallback();
    await route.fetch({ headers: await request.allHeaders() });
    await route.abort();
  });
}
