import type { Browser } from '@playwright/test';
import { build } from 'esbuild';
import { execFileSync, spawn } from 'node:child_process';
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { expect, password, test } from './support/fixtures';
import { repository } from './support/server';

const readPage = (name: string) => readFileSync(join(repository, 'docs', name), 'utf8');
const guide = readPage('guides/user-tokens.md');

function blocks(page: string, language: string) {
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'gms'))].map(([, code = '']) => code);
}

const { publicKey, privateKey } = generateKeyPairSync('ed25519');

function token(sub: string) {
  const encode = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
  const claims = { iss: 'https://id.example.com', aud: 'queengate', azp: 'shop', sub, exp: Date.now() / 1000 + 3600 };
  const signed = `${encode({ alg: 'EdDSA' })}.${encode(claims)}`;
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
}

/** Saves the guide's programs in a project that has the SDK's package, and serves the page on an origin of its own. */
async function serveShop(project: string) {
  const [page = '', backend = ''] = blocks(guide, 'js');
  mkdirSync(join(project, 'node_modules'), { recursive: true });
  symlinkSync(join(repository, 'sdk/packaging/npm'), join(project, 'node_modules/queengate'));
  writeFileSync(join(project, 'backend.mjs'), backend);
  const bundle = await build({
    stdin: { contents: page, resolveDir: project },
    bundle: true,
    format: 'esm',
    write: false,
  });
  const site = createServer((request, response) => {
    const script = request.url === '/page.js';
    response.setHeader('Content-Type', script ? 'text/javascript' : 'text/html');
    response.end(script ? bundle.outputFiles[0]?.text : '<button>Order</button><output></output>');
  }).listen(0, '127.0.0.1');
  await once(site, 'listening');
  return { site, origin: `http://127.0.0.1:${(site.address() as AddressInfo).port}` };
}

/** Opens the page with the token of `user`, which consumes from the partition `sub`. */
async function visit(
  browser: Browser,
  shop: { origin: string; url: string; cluster: string },
  user: string,
  sub = user,
) {
  const page = await browser.newPage();
  const problems: string[] = [];
  page.on('pageerror', (error) => problems.push(error.message));
  page.on('console', (line) => problems.push(line.text()));
  await page.goto(shop.origin);
  const options = `{ ...${JSON.stringify({ ...shop, sub })}, getToken: () => '${token(user)}' }`;
  await page.addScriptTag({
    type: 'module',
    content: `import { openShop } from '/page.js'; await openShop(${options});`,
  });
  await page.waitForFunction("document.querySelector('button').onclick");
  return { page, problems, events: page.locator('output'), order: () => page.getByRole('button').click() };
}

test('the page of the guide sends commands and receives only its own events', async ({
  browser,
  tenant,
  server,
}, info) => {
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { plan: 'free' });
  const project = info.outputPath();
  const { site, origin } = await serveShop(project);
  const shop = { origin, url: server.gateway_url, cluster: tenant.slug };
  const env = {
    ...process.env,
    URL: shop.url,
    KEY: tenant.key,
    CLUSTER: tenant.slug,
    EMAIL: tenant.email,
    PASSWORD: password,
  };

  // The test's provider has no server, so its key is given inline.
  const jwks = JSON.stringify({ keys: [publicKey.export({ format: 'jwk' })] });
  const setup = blocks(guide, 'sh')
    .join('')
    .replace('"audience"', `"jwks": ${jwks}, "audience"`)
    .replace('https://shop.example.com', origin);
  const login = blocks(readPage('reference/console-api.md'), 'sh')[0] ?? '';
  expect(execFileSync('bash', ['-ec', login + setup], { env }).toString()).not.toMatch(/"error"|"warning"/);
  await expect(async () => {
    const preflight = { Origin: origin, 'Access-Control-Request-Method': 'POST' };
    expect((await fetch(`${shop.url}/api/v1/push`, { method: 'OPTIONS', headers: preflight })).status).toBe(204);
  }).toPass();

  const backend = spawn('node', ['backend.mjs'], { cwd: project, env, stdio: 'inherit' });
  const tea = 'Your tea is on its way.';
  try {
    await tenant.api('POST', '/push', {
      items: [{ queue: 'events', partition: 'bob', payload: { text: 'Hello, Bob.' } }],
    });
    const ann = await visit(browser, shop, 'auth0|ann');
    await ann.order();
    await expect(ann.events).toHaveText(tea);

    const spy = await visit(browser, shop, 'eve', 'bob');
    await expect.poll(() => spy.problems.join()).toContain('only from its own partition');
    await expect(spy.events).toBeEmpty();

    const bob = await visit(browser, shop, 'bob');
    await bob.order();
    await ann.order();
    await expect(bob.events).toHaveText(`Hello, Bob.${tea}`);
    await expect(ann.events).toHaveText(tea + tea);
    await expect
      .poll(() => tenant.api('GET', '/resources/queues/events/depth?group=pages'))
      .toMatchObject({ pending: 0 });
    expect([...ann.problems, ...bob.problems]).toEqual([]);

    const parked = async () => {
      const headers = { Authorization: `Bearer ${tenant.key}` };
      const response = await fetch(`${shop.url}/api/console/limits`, { headers });
      const { levels } = (await response.json()) as { levels: { name: string; used?: number }[] };
      return levels.find(({ name }) => name === 'parked')?.used;
    };
    await expect.poll(parked).toBe(3); // one poll for each page, and one of the backend
    for (const { page } of [ann, bob, spy]) await page.close();
  } finally {
    backend.kill();
    site.close();
  }
});

test('the guide has the limits of the built-in plans', async ({ server }) => {
  for (const code of ['free', 'dev', 'pro', 'dedicated-s']) {
    const { limits } = await server.admin<{ limits: Record<string, number> }>('GET', `/plans/${code}`);
    const { max_partitions_per_queue: users = 0, max_parked_pops: pages = 0 } = limits;
    const cells = [users, 10 * users, pages].map((n) => n.toLocaleString('en-US'));
    expect(guide).toContain(`| \`${code}\` | ${cells.join(' | ')} |`);
  }
});
