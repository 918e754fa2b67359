import { execFileSync, execSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { expect, test } from './support/fixtures';

const root = fileURLToPath(new URL('../../..', import.meta.url));

// Go takes the SDK's dependencies from the module cache.
const offline = { no_proxy: '*', FORCE_COLOR: '0', GOPROXY: 'off', GOSUMDB: 'off' };

/** Runs a consumer until it has printed the message, and then stops it. */
async function expectMessage(program: string, args: string[], cwd: string, env: NodeJS.ProcessEnv) {
  const child = spawn(program, args, { cwd, env, stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (chunk) => (output += String(chunk)));
  try {
    await expect.poll(() => output, { timeout: 120_000 }).toMatch(/hello\W+world/);
  } finally {
    child.kill('SIGKILL');
  }
}

test('the getting-started examples run as shown, in every language', async ({ ui, tenant }, info) => {
  await ui.open('start');
  await ui.click('New key');
  await ui.submit('Create key', { Name: 'snippets' });
  const env = { ...process.env, ...offline, API_KEY: await ui.take('Key') };
  const script = async () =>
    `${await ui.field('Push example').innerText()}\n${await ui.field('Consume example').innerText()}`;
  expect(String(execSync(await script(), { env }))).toContain('"data":{"hello":"world"}');

  // Each language gets its own queue, so that it must read its own push.
  const ownQueue = (text: string, language: string) => text.replace(/(["'])orders\1/g, `$1orders-${language}$1`);
  const example = async (language: string, install: string, guide: string) => {
    await ui.follow(language);
    await expect(ui.field('Install commands')).toContainText(install);
    await expect(ui.main.getByRole('link', { name: 'the guide' })).toHaveAttribute('href', `/docs/guides/${guide}`);
    return ownQueue(await script(), language);
  };

  const installLine = () => ui.field('Install commands').innerText();
  const project = info.outputPath();
  const inProject = { cwd: project, env };

  await example('Go', 'install.sh', 'go-client');
  // The test's folder is inside the repository's module, so it needs one of its own.
  const install = await installLine();
  expect(() => execSync(install, { ...inProject, stdio: 'pipe' })).toThrow(/run 'go mod init NAME' here first/);
  execSync(`go mod init app 2>&1 && ${install}`, inProject);
  for (const [name, label] of Object.entries({ push: 'Push example', consume: 'Consume example' })) {
    mkdirSync(`${project}/${name}`);
    writeFileSync(`${project}/${name}/main.go`, ownQueue(await ui.field(label).innerText(), 'Go'));
  }
  execSync('go build -o bin/ ./push ./consume && bin/push', inProject);
  await expectMessage(`${project}/bin/consume`, [], project, env);

  writeFileSync(`${project}/package.json`, '{}');
  const typescript = await example('TypeScript', 'npm install', 'typescript');
  execSync(`${await installLine()} --offline`, inProject);
  await expectMessage(process.execPath, ['--input-type=module', '-e', typescript], project, env);

  // The virtual environment takes pip and aiohttp from the system.
  const python = await example('Python', 'pip install', 'python');
  execFileSync(
    `${root}/scripts/python.sh`,
    ['-m', 'venv', '--system-site-packages', '--without-pip', 'venv'],
    inProject,
  );
  execSync(`pip() { venv/bin/python -m pip "$@"; }; ${await installLine()} --no-index`, inProject);
  await expectMessage(`${project}/venv/bin/python`, ['-uc', python], project, env);

  for (const queue of ['orders', 'orders-Go', 'orders-TypeScript', 'orders-Python']) {
    expect(await tenant.api('GET', `/resources/queues/${queue}/storage`)).toMatchObject({
      completedRetentionSeconds: 3600,
    });
  }
});

test('queenctl and a Kafka client connect as Getting started says', async ({ server, tenant, ui }, info) => {
  await ui.open('start');
  const shown = (label: string) => ui.field(label).innerText();
  const env = { ...process.env, ...offline, API_KEY: tenant.key, URL: server.gateway_url };
  const shell = (script: string) => String(execSync(script, { cwd: info.outputPath(), env }));

  writeFileSync(info.outputPath('kafka.conf'), `${await shown('Kafka settings')}\n`.replace('your-key', tenant.key));
  shell('echo hello | kcat -q -F kafka.conf -P -t from-kafka');
  expect(shell(`${await shown('Download queenctl')}\n${await shown('Connect queenctl')}`)).toContain('from-kafka');

  // Only this server has a queenctl beside it, so the guide's line runs here.
  const guide = readFileSync(`${root}/docs/guides/installing-sdks.md`, 'utf8');
  const index = JSON.parse(shell('curl -fsS "$URL/sdk/"')) as Record<string, string>;
  shell(`rm queenctl && ${/^.*jq -r \.queenctl\).*$/m.exec(guide)?.[0]}`);
  const downloaded = readFileSync(info.outputPath('queenctl'));
  expect(createHash('sha256').update(downloaded).digest('hex')).toBe(index.queenctlSha256);
  expect(shell('./queenctl version')).toBe(shell('./queenctl --version'));

  // Building takes too long for this group. TestInstallQueenctlFromSource runs the guide's line, which must be this one.
  const build = (await shown('Build queenctl')).replace(
    `'${server.gateway_url}/sdk/${index.go}'`,
    '"$URL/sdk/${file:?}"',
  );
  expect(guide).toContain(build);
});
