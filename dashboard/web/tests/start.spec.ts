import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from './support/fixtures';

const root = fileURLToPath(new URL('../../..', import.meta.url));

// Go takes the SDK's dependencies from the module cache.
const offline = { no_proxy: '*', FORCE_COLOR: '0', GOPROXY: 'off', GOSUMDB: 'off', npm_config_offline: 'true' };

/** Runs commands in an interactive zsh, the default shell of macOS. setsid keeps it away from the developer's terminal. */
function paste(commands: string, options: { cwd: string; env: NodeJS.ProcessEnv }) {
  const zsh = ['--wait', 'zsh', '--interactive', '--no-rcs', '--no-zle', '-e'];
  const { status, stdout, stderr } = spawnSync('setsid', zsh, { ...options, input: `${commands}\n`, encoding: 'utf8' });
  if (status !== 0 || stderr.includes('zsh: ')) throw new Error(`${commands}\n${stdout}${stderr}`);
  return stdout;
}

/** Runs a consumer until it has printed the message, and then stops it. */
async function expectMessage(command: string, cwd: string, env: NodeJS.ProcessEnv) {
  const child = spawn(command, { cwd, env, shell: true, detached: true, stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (chunk) => (output += String(chunk)));
  try {
    await expect.poll(() => output, { timeout: 120_000 }).toMatch(/hello\W+world/);
  } finally {
    if (child.pid && child.exitCode === null) process.kill(-child.pid, 'SIGKILL');
  }
}

test('the getting-started examples run as shown, in every language', async ({ ui, tenant }, info) => {
  await ui.open('start');
  await ui.click('New key');
  await expect(ui.field('Full queue access')).toBeChecked();
  await ui.submit('Create key', { Name: 'snippets' });
  const key = await ui.take('Key');
  await expect(ui.field('Kafka settings')).toContainText(key);
  const shown = (label: string) => ui.field(label).innerText();
  const project = info.outputPath();
  const env = { ...process.env, ...offline, PYTHONUNBUFFERED: '1', PATH: `${project}/venv/bin:${process.env.PATH}` };
  const inProject = { cwd: project, env };
  const withEnvironment = async (script: string) => `set -e\n${await shown('Environment')}\n${script}`;
  const script = await withEnvironment(`${await shown('Push example')}\n${await shown('Consume example')}`);
  await tenant.api('POST', '/configure', { queue: 'queengate-sample', options: { retentionSeconds: 60 } }); // inactive
  expect(paste(script, inProject)).toContain('"data":{"hello":"world"}');
  expect(await tenant.api('GET', '/resources/queues/queengate-sample')).toMatchObject({
    options: { retentionSeconds: 0 },
  });
  const anyLanguage = ui.main.getByRole('link', { name: 'any language' });
  await expect(anyLanguage).toHaveAttribute('href', '/docs/guides/any-language');

  const choose = async (language: string, install: string, guide: string) => {
    await ui.follow(language);
    await expect(ui.field('Install commands')).toContainText(install);
    await expect(ui.main.getByRole('link', { name: 'the guide' })).toHaveAttribute('href', `/docs/guides/${guide}`);
  };
  const installLine = () => shown('Install commands');

  /** Saves a program as the page says, and returns its command. Each language gets its own queue, so that it must read its own push. */
  async function save(name: string, language: string) {
    const card = ui.main.locator('.card').filter({ hasText: new RegExp(`\\d\\. ${name} `) });
    const file = `${project}/${await card.locator('p code').innerText()}`;
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(
      file,
      (await shown(`${name} example`)).replace(/(["'])queengate-sample\1/g, `$1queengate-sample-${language}$1`),
    );
    // The compiler and Node's types come from the dashboard's packages, because the test has no registry.
    return withEnvironment((await shown(`${name} command`)).replace(/^npm install .*/, ''));
  }
  async function runPrograms(language: string) {
    paste(await save('Push', language), inProject);
    await expectMessage(await save('Consume', language), project, env);
  }

  await choose('Go', 'install.sh', 'go-client');
  // The test's folder is inside the repository's module, so it needs one of its own.
  const install = await installLine();
  expect(() => paste(install, inProject)).toThrow(/run 'go mod init NAME' here first/);
  paste(`go mod init app 2>&1 && ${install}`, inProject);
  await runPrograms('Go');

  writeFileSync(`${project}/package.json`, '{"type": "commonjs"}');
  await choose('TypeScript', '.tar.gz', 'typescript');
  paste(await installLine(), inProject);
  await runPrograms('TypeScript');

  // The virtual environment takes pip and aiohttp from the system.
  await choose('Python', 'pip install', 'python');
  execFileSync(`${root}/scripts/python.sh`, ['-m', 'venv', '--system-site-packages', '--without-pip', 'venv'], {
    cwd: project,
  });
  paste(`pip() { venv/bin/python -m pip "$@"; }; ${await installLine()} --no-index`, inProject);
  await runPrograms('Python');

  // The manual and the dashboard share the language, and the secret is gone after leaving the page.
  await expect(ui.main.getByRole('link', { name: 'Guide', exact: true })).toHaveAttribute('href', '/docs/');
  await ui.page.goto('/docs/guides/produce');
  const example = ui.main.locator('.languages').first();
  await expect(example.locator('pre:visible')).toContainText('os.environ');
  await ui.click('Go', example);
  await ui.open('start');
  await expect(ui.field('Push example')).toContainText('package main');
  await expect(ui.field('Environment')).toContainText('KEY=your-key');

  for (const queue of [
    'queengate-sample',
    'queengate-sample-Go',
    'queengate-sample-TypeScript',
    'queengate-sample-Python',
  ]) {
    expect(await tenant.api('GET', `/resources/queues/${queue}/storage`)).toMatchObject({
      completedRetentionSeconds: 3600,
    });
  }
});

test('queenctl and a Kafka client connect as Getting started says', async ({ server, tenant, ui }, info) => {
  await ui.open('start');
  const shown = (label: string) => ui.field(label).innerText();
  const env = { ...process.env, ...offline, KEY: tenant.key, URL: server.gateway_url };
  const shell = (script: string) => paste(script, { cwd: info.outputPath(), env });

  writeFileSync(info.outputPath('kafka.conf'), `${await shown('Kafka settings')}\n`.replace('your-key', tenant.key));
  shell('echo hello | kcat -q -F kafka.conf -P -t from-kafka');
  const download = ui.main.getByRole('group', { name: /^Download queenctl/ });
  expect(shell(`${await download.innerText()}\n${await shown('Connect queenctl')}`)).toContain('from-kafka');

  const celeryUrl = `"queengate+${server.gateway_url.replace('://', '://:your-key@')}"`;
  await expect(ui.field('Celery settings')).toContainText(celeryUrl);

  // Only this server has a queenctl beside it, so the guide's line runs here.
  const guide = readFileSync(`${root}/docs/guides/installing-sdks.md`, 'utf8');
  const index = JSON.parse(shell('curl -fsS "$URL/sdk/"')) as Record<string, string>;
  shell(`rm queenctl && ${/^platform=[^`]*/m.exec(guide)?.[0]}`);
  const downloaded = readFileSync(info.outputPath('queenctl'));
  expect(createHash('sha256').update(downloaded).digest('hex')).toBe(index.queenctlSha256);
  expect(shell('./queenctl version')).toBe(shell('./queenctl --version'));

  // Building takes too long for this group. TestInstallQueenctlFromSource runs the guide's line, which must be this one.
  const build = (await shown('Build queenctl')).replace(
    `'${server.gateway_url}/sdk/${index.go}'`,
    '"$URL/sdk/${file:?}"',
  );
  expect(guide).toContain(build);

  // Only a release has builds for other platforms.
  const others = { 'queenctl-darwin-arm64': 'for-mac', 'queenctl-windows-amd64': 'for-windows.exe' };
  await ui.page.route('**/sdk/', (route) => route.fulfill({ json: { ...index, ...others } }));
  await ui.page.reload();
  await ui.follow('macOS');
  await expect(download).toContainText('/sdk/for-mac');
  await ui.follow('Windows');
  await expect(download).toHaveText(`curl.exe -fsS -o queenctl.exe '${server.gateway_url}/sdk/for-windows.exe'`);
  await expect(ui.field('Connect queenctl')).toContainText(`$env:QUEENCTL_URL = '${server.gateway_url}'`);
});
