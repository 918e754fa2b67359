import { createHash, randomUUID } from 'node:crypto';
import { existsSync, statSync } from 'node:fs';
import { lstat, mkdir, readFile, readlink, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import { delimiter, join } from 'node:path';
import { describe } from '../errors.js';
import { sleep } from '../time.js';

type Name = 'queengate' | 'queenctl';

const INDEX_TIMEOUT_MS = 5000;
/** A gateway ends a download after this time. */
const DOWNLOAD_TIMEOUT_MS = 600_000;
const LOCK_POLL_MS = 100;

/** This machine's platform, as Go names it. */
const platform = `${process.platform.replace('win32', 'windows')}/${process.arch.replace('x64', 'amd64')}`;

const sha256 = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex');

/** Returns the path of a program: the one on PATH, or else a cached download from the gateway. */
export async function findProgram(name: Name, gateway: string | undefined): Promise<string> {
  const folders = (process.env.PATH ?? '').split(delimiter).filter(Boolean);
  const installed = folders.map((folder) => join(folder, name)).find(isProgram);
  if (installed) return installed;
  if (!gateway) throw new Error(`${name} is not on PATH: install it, or set downloadFrom to the URL of your gateway`);
  if (!/^https?:\/\//i.test(gateway)) throw new Error('downloadFrom must be a URL, such as https://queues.example.com');

  const cache = process.env.XDG_CACHE_HOME || join(homedir(), '.cache');
  const folder = join(cache, 'queengate', new URL(gateway).host, platform.replace('/', '-'));
  const path = join(folder, name);
  const downloads = `${gateway.replace(/\/+$/, '')}/sdk/`;
  let index: Partial<Record<string, string>>;
  try {
    index = JSON.parse((await get(downloads, INDEX_TIMEOUT_MS)).toString()) as typeof index;
  } catch (error) {
    if (existsSync(path)) return path; // tests also run offline
    throw error;
  }

  const member = name === 'queengate' ? 'server' : `queenctl-${platform.replace('/', '-')}`;
  const { [member]: file, [`${member}Platform`]: offered, [`${member}Sha256`]: checksum } = index;
  if (!file || offered !== platform) {
    const hint = name === 'queengate' && !file ? 'to set gateway.offer_server' : 'for a build to put on PATH';
    throw new Error(`${downloads} offers no ${name} for ${platform}: ask your operator ${hint}`);
  }
  await mkdir(folder, { recursive: true, mode: 0o700 });
  const isCurrent = async () => existsSync(path) && sha256(await readFile(path)) === checksum;
  if (await isCurrent()) return path;
  await withLock(`${path}.lock`, async () => {
    if (!(await isCurrent())) await download(downloads + file, checksum, path);
  });
  return path;
}

function isProgram(path: string): boolean {
  if (!existsSync(path)) return false;
  const file = statSync(path);
  return file.isFile() && (file.mode & 0o111) !== 0;
}

async function get(url: string, timeoutMs: number): Promise<Buffer> {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(timeoutMs) });
    const body = Buffer.from(await response.arrayBuffer());
    if (!response.ok) throw new Error(`status ${response.status}: ${body.toString('utf8', 0, 500)}`);
    return body;
  } catch (error) {
    throw new Error(`cannot download ${url}: ${describe((error as Error).cause ?? error)}`, { cause: error });
  }
}

async function download(url: string, checksum: string | undefined, path: string): Promise<void> {
  const program = await get(url, DOWNLOAD_TIMEOUT_MS);
  if (sha256(program) !== checksum) throw new Error(`${url} does not match its checksum, so it was discarded`);
  const draft = `${path}.${randomUUID()}`;
  await writeFile(draft, program, { mode: 0o755 });
  await rename(draft, path);
}

/** Test files run in parallel processes, and a gateway allows few downloads. The lock is a link to its holder's id. */
async function withLock(lock: string, work: () => Promise<void>): Promise<void> {
  for (;;) {
    try {
      await symlink(String(process.pid), lock);
      break;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    }
    if (await isAbandoned(lock)) await rm(lock, { force: true });
    else await sleep(LOCK_POLL_MS);
  }
  try {
    await work();
  } finally {
    await rm(lock, { force: true });
  }
}

async function isAbandoned(lock: string): Promise<boolean> {
  try {
    process.kill(Number(await readlink(lock)), 0); // only tests whether it exists
    return Date.now() - (await lstat(lock)).mtimeMs > DOWNLOAD_TIMEOUT_MS;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ENOENT';
  }
}
