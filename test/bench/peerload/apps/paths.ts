// Measures one path of the TypeScript SDK. README.md describes its input and output.
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { Queengate } from 'queengate';

interface Input {
  address: string;
  key: string;
  queue: string;
  mode: 'push' | 'delayed';
  size: number;
  payloads: unknown[];
}

const MAX_CALLS = 1500;
const MAX_BYTES = 30 << 20;

const [line] = (await once(createInterface({ input: process.stdin }), 'line')) as [string];
const { address, key, queue: name, mode, size, payloads } = JSON.parse(line) as Input;
const queue = new Queengate({ url: address, key }).queue(name);
const options = mode === 'delayed' ? { delayMs: 3_600_000 } : {};
const count = Math.min(MAX_CALLS, Math.ceil(MAX_BYTES / JSON.stringify(payloads[0]).length));
let started = 0;

async function caller(): Promise<void> {
  while (started++ < count) await queue.push(payloads[0], options);
}

await queue.push(payloads[0], options); // opens the connection
const before = process.cpuUsage();
await Promise.all(Array.from({ length: size }, caller));
const { user, system } = process.cpuUsage(before);
console.log(`${count} ${(user + system) / 1000 / count}`);
