import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { Queengate } from '../client.js';
import { checkOptions } from '../options.js';
import { findProgram } from './program.js';

export interface ServerOptions {
  /** The path of a file for `queenctl apply`, which is applied to each cluster. Its `members` are ignored. */
  config?: string;
  /** The URL of a gateway. `queengate` and `queenctl` are downloaded from it, unless they are on `PATH`. */
  downloadFrom?: string;
}

/** A client of a cluster that no other test uses. */
export interface TestCluster extends Queengate {
  readonly url: string;
  readonly key: string;
  /** The secrets of the keys in the configuration file, by name. */
  readonly keys: Record<string, string>;
}

export interface TestServer {
  /** Creates a cluster. Tests may call it concurrently. */
  newCluster(): Promise<TestCluster>;
  /** Stops the server and deletes its data. That also happens when this process ends. */
  stop(): Promise<void>;
}

const MAX_ERROR_LENGTH = 8192;

/** Starts a private Queengate in a temporary folder. It needs PostgreSQL's programs, or `QUEENGATE_POSTGRES_DSN`. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  checkOptions(options, 'config', 'downloadFrom');
  const { config, downloadFrom } = options;
  const program = await findProgram('queengate', downloadFrom);
  const apply = config ? ['--apply', config, '--queenctl', await findProgram('queenctl', downloadFrom)] : [];

  // It prints a line when it is ready, and a cluster for each line of input. It stops when its input ends.
  const child = spawn(program, ['test-server', ...apply]);
  let errors = '';
  child.stderr.setEncoding('utf8').on('data', (text: string) => (errors = (errors + text).slice(-MAX_ERROR_LENGTH)));
  child.on('error', (error) => (errors = `cannot run ${program}: ${error.message}`));
  child.stdin.on('error', () => undefined); // the end of the output reports that it has stopped
  const closed = new Promise((resolve) => child.once('close', resolve));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();

  // The server keeps this process alive only while a call waits for it.
  const handles = [child, ...(child.stdio as unknown as Socket[])];
  let waiting = 0;
  async function waitFor<T>(result: Promise<T>): Promise<T> {
    if (waiting++ === 0) for (const handle of handles) handle.ref();
    try {
      return await result;
    } finally {
      if (--waiting === 0) for (const handle of handles) handle.unref();
    }
  }

  async function readLine(): Promise<string> {
    const line = await Promise.race([lines.next(), closed.then(() => undefined)]);
    if (line && !line.done) return line.value;
    await closed;
    if (errors.includes('no command "test-server"')) throw new Error(`${program} is older than 0.12.0; upgrade it`);
    throw new Error(errors.trim() || 'the test server has stopped');
  }

  await waitFor(readLine());
  return {
    async newCluster() {
      child.stdin.write('\n');
      const { url, key, keys } = JSON.parse(await waitFor(readLine())) as Pick<TestCluster, 'url' | 'key' | 'keys'>;
      return Object.assign(new Queengate({ url, key }), { url, key, keys });
    },
    async stop() {
      child.stdin.end();
      await waitFor(closed);
    },
  };
}
