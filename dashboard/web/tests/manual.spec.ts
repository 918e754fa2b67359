import { loadIndex } from '../manual/browser/search-index';
import { markdown, plainText } from '../manual/build/contents';
import { expect, test } from './support/fixtures';

test('every link, anchor and asset of the manual exists on the gateway', async ({ page, request, server }) => {
  const idsByPath = new Map<string, string[]>();
  const problems: string[] = [];
  const openapi = await (await request.get('/openapi.json')).text();
  const references = [{ from: '/docs', url: '/docs/', isLink: true }];
  for (const [url] of openapi.matchAll(/\/docs\/[\w/#-]*/g))
    references.push({ from: '/openapi.json', url, isLink: true });

  /** Fetches a file, and adds what it refers to. Returns the ids in it. */
  async function visit(path: string, from: string) {
    const response = await request.get(path);
    if (!response.ok()) problems.push(`${from}: ${path} has status ${response.status()}`);
    const type = response.headers()['content-type'] ?? 'none';
    const text = await response.text();
    const add = (urls: string[], isLink: boolean) =>
      references.push(...urls.map((url) => ({ from: path, url, isLink })));
    if (type.startsWith('text/css')) add(text.match(/(?<=url\("?|@import ?")[^")]+/g) ?? [], false);
    if (path.includes('/search-'))
      add(
        (JSON.parse(text) as { url: string }[]).map(({ url }) => url),
        true,
      );
    if (!type.startsWith('text/html') || !response.url().includes('/docs/')) return [];
    const found = await page.evaluate((html) => {
      const document = new DOMParser().parseFromString(html, 'text/html');
      const values = (selector: string, name: string) =>
        [...document.querySelectorAll(`${selector}[${name}]`)].map((element) => element.getAttribute(name) ?? '');
      return {
        ids: values('body :not(svg *)', 'id'),
        links: values('a', 'href'),
        assets: [...values(':not(a)', 'href'), ...values('*', 'src'), ...values('*', 'data-index')],
        inline: document.querySelector('style, [style], script:not([src])')?.outerHTML,
      };
    }, text);
    if (found.inline) problems.push(`${path}: the content security policy blocks ${found.inline}`);
    if (new Set(found.ids).size < found.ids.length) problems.push(`${path}: two elements have the same id`);
    add(found.links, true);
    add(found.assets, false);
    return found.ids;
  }

  for (const { from, url, isLink } of references) {
    const { origin, pathname, hash } = new URL(url, server.gateway_url + from);
    if (origin !== server.gateway_url) {
      if (!isLink) problems.push(`${from}: loads ${url} from another host`);
      continue;
    }
    if (!idsByPath.has(pathname)) idsByPath.set(pathname, await visit(pathname, from));
    if (hash && !idsByPath.get(pathname)?.includes(decodeURIComponent(hash.slice(1))))
      problems.push(`${from}: ${url} has no such anchor`);
  }
  expect([...new Set(problems)]).toEqual([]);
  expect([...idsByPath.keys()]).toEqual(
    expect.arrayContaining([
      '/docs/api',
      '/docs/guides/produce',
      '/docs/reference/errors',
      expect.stringMatching(/\.woff2$/),
      expect.stringMatching(/search-.*\.json$/),
    ]),
  );
});

test('a reader chooses a language and a theme, copies an example and searches', async ({ visitor, server }) => {
  const { page, main, sidebar, dialog } = visitor;
  const requested: string[] = [];
  page.on('request', (request) => requested.push(request.url()));
  await page.goto('/docs');
  await expect(main).toContainText(`export URL=${server.gateway_url} `);

  await visitor.go('Produce messages');
  await expect(sidebar.locator('[aria-current=page]')).toHaveText('Produce messages');
  await expect(main).not.toContainText(/\$URL\b|queues\.example\.com/);
  const example = main.locator('.languages').first();
  const program = example.locator('pre:visible');
  await expect(program).toContainText('process.env.URL');
  await expect(example.locator('p:visible')).toContainText(`export URL=${server.gateway_url} `);
  await visitor.click('Python', example);
  await expect(example.getByRole('button', { name: 'Python' })).toBeFocused();
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await visitor.click('Copy', example);
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toContain('os.environ["URL"]');
  await visitor.go('Consume messages');
  await expect(program).toContainText('os.environ["URL"]');
  await visitor.expectUsableEverywhere();

  expect(requested.filter((url) => url.includes('/search-'))).toEqual([]);
  for (const [query, target] of [
    ['leaseTime', '/docs/reference/queue-options#leaseTime'],
    ['rate_limited', '/docs/reference/errors#rate_limited'],
    ['post lease extend', '/docs/api#extendLease'],
  ] as const) {
    await page.keyboard.press('/');
    await page.keyboard.insertText(query);
    await expect(dialog.getByRole('option', { selected: true })).toHaveAttribute('href', target);
    if (query === 'leaseTime') await visitor.expectAccessible();
    await page.keyboard.press('Enter');
    await page.waitForURL(target);
    await expect(page.locator(':target')).toBeInViewport();
  }
  await expect(page.locator('section:has(:target)')).toContainText(/Scope\s*consume.*invalid_lease.*seconds/);

  expect((await page.goto('/docs/guides/dead-letter'))?.status()).toBe(404);
  await visitor.click('Search for similar pages');
  await expect(dialog.getByRole('listbox')).toContainText('Recover dead letters');
  await expect(dialog.getByRole('option').first().locator('strong mark')).toHaveText(['dead', 'letters']);
  await page.keyboard.press('Escape');
  await visitor.click('Switch theme', page.getByRole('banner'));
  await visitor.follow('Dashboard', page.getByRole('banner'));
  await visitor.expectTitle('Log in');
  await expect(page.locator('html')).toHaveAttribute('data-theme', 'dark');
});

test("search leads from a beginner's words to the page that explains them", async ({ request, server }) => {
  const path = /data-index="([^"]+)"/.exec(await (await request.get('/docs/')).text())?.[1] ?? '';
  const search = await loadIndex(server.gateway_url + path);
  for (const [query, target] of Object.entries({
    'api key': '/docs/guides/authentication',
    'missing scope': '/docs/reference/errors#forbidden',
    idempotency: '/docs/guides/jobs#unique-jobs',
    'visibility timeout': '/docs/guides/concepts#4-the-lease-expires',
    backoff: '/docs/guides/retries#wait-before-a-retry',
  })) {
    const firstResults = search(query).slice(0, 3);
    expect
      .soft(
        firstResults.map(({ url }) => url),
        query,
      )
      .toContain(target);
  }
  expect(search('backoff').map(({ title }) => title)).toContain('backoff');
});

test.describe('on a phone without JavaScript', () => {
  test.use({ javaScriptEnabled: false, viewport: { width: 375, height: 700 } });

  test('the menu opens, and examples show every language', async ({ visitor }) => {
    await visitor.page.goto('/docs/');
    await visitor.click('Menu', visitor.page.getByRole('banner'));
    await visitor.go('Produce messages');
    await expect(visitor.main.locator('.languages').first().locator('pre:visible')).toHaveCount(3);
  });

  test('reference tables fit the screen and keep their headers', async ({ visitor: { page, main } }) => {
    for (const target of ['errors#forbidden', 'queue-options#leaseTime']) {
      await page.goto(`/docs/reference/${target}`);
      await expect(page.locator(':target').getByRole('cell').last()).toBeInViewport({ ratio: 1 });
    }
    await expect(main.getByRole('columnheader', { name: 'Range' })).toBeAttached();
  });
});

test('HTML in Markdown is text, and comments are dropped', () => {
  const text = '<script>alert(1)</script>, <a id="a" onclick="alert(1)"></a> and <b>bold</b>';
  expect(plainText(markdown.lexer(`<!-- generated -->\n\n${text}`))).toBe(text);
  expect(markdown.parse(text)).not.toMatch(/<script|<a |<b>/);
});

test('every page is served as Markdown, and can be reached from /llms.txt', async ({ request }) => {
  const texts = new Map<string, string>();
  const paths = new Set(['/llms.txt']);
  const relative: string[] = [];
  for (const path of paths) {
    const response = await request.get(path);
    expect(response.headers()['content-type'], path).toMatch(path.endsWith('.md') ? /^text\/markdown/ : /^text\/plain/);
    const text = await response.text();
    texts.set(path, text);
    expect(text, path).toMatch(/^# /);
    expect(text, path).not.toContain('<!-- keywords');
    void markdown.walkTokens(markdown.lexer(text), (token) => {
      const href = token.type === 'link' ? String(token.href).replace(/#.*/, '') : '';
      if (href.startsWith('/docs/')) paths.add(href);
      else if (!/^(|https:\/\/.*|\/.*)$/.test(href)) relative.push(`${path}: ${href}`);
    });
  }
  expect(relative).toEqual([]);
  const index = await (await request.get('/docs/')).text();
  const pages = [...index.matchAll(/href="(\/docs\/(?:api|guides\/[\w-]+|reference\/[\w-]+))["#]/g)];
  expect(pages.length).toBeGreaterThan(50);
  expect(pages.filter(([, page]) => !texts.get('/llms.txt')?.includes(`(${page}.md)`))).toEqual([]);
  expect(texts.get('/docs/api.md')).toMatch(
    /`POST \/api\/v1\/push`[^#]*- `items` \(array of object, required\)[^#]* {2}- `queue`/,
  );
});
