// The TypeScript application of the benchmark group `pipeline`. README.md describes its input and output.
import assert from 'node:assert';
import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';

import { type PoppedMessage, Queengate } from 'queengate';

const STAGES = 4;
const PARTITIONS = 1000;
const BATCH_SIZE = 100;
const PRODUCERS = 8;

interface Event {
  partition: number;
  seq: number;
  stage: number;
  type: string;
  customer: string;
  amount: number;
  currency: string;
  createdMs: number;
}

interface Input {
  address: string;
  key: string;
  queue: string;
  concurrency: number;
}

const lines = createInterface({ input: process.stdin });
const [first] = (await once(lines, 'line')) as [string];
const input = JSON.parse(first) as Input;
const client = new Queengate({ url: input.address, key: input.key });
const queues = Array.from({ length: STAGES }, (_, stage) => client.queue<Event>(`${input.queue}-${stage}`));
const nextSeq = queues.map(() => new Array<number>(PARTITIONS).fill(0));
const grants = new EventEmitter();
let credits = 0;
let finished = 0;

function newEvent(partition: number, seq: number): Event {
  const customer = `cus_${Math.random().toString(36).slice(2)}`;
  const amount = Math.floor(Math.random() * 100_000) / 100;
  return { partition, seq, stage: 0, type: 'order.created', customer, amount, currency: 'EUR', createdMs: Date.now() };
}

function address({ partition, seq }: Event): { partition: string; transactionId: string } {
  return { partition: String(partition), transactionId: `${partition}-${seq}` };
}

async function produce(firstPartition: number): Promise<never> {
  for (let seq = 0; ; seq += BATCH_SIZE) {
    for (let partition = firstPartition; partition < PARTITIONS; partition += PRODUCERS) {
      while (credits === 0) await once(grants, 'grant');
      credits--;
      const events = Array.from({ length: BATCH_SIZE }, (_, i) => newEvent(partition, seq + i));
      await queues[0].pushMany(events.map((data) => ({ data, ...address(data) })));
    }
  }
}

function verify(stage: number, { data, offset }: PoppedMessage<Event>): void {
  const expected = nextSeq[stage][data.partition]++;
  if (data.stage !== stage || data.seq !== expected || offset !== expected) {
    assert.fail(`stage ${stage}: expected ${expected}, but got ${JSON.stringify(data)} at offset ${offset}`);
  }
}

async function work(stage: number): Promise<never> {
  const queue = queues[stage];
  for (;;) {
    const messages = await queue.pop({ waitMs: 30_000 });
    if (messages.length === 0) continue;
    for (const message of messages) verify(stage, message);
    if (stage === STAGES - 1) {
      finished += messages.length;
      await queue.ack(messages);
      continue;
    }
    await queue.commit(messages, (transaction) => {
      for (const { data } of messages) {
        data.stage++;
        transaction.push(queues[stage + 1], data, address(data));
      }
    });
  }
}

lines.on('close', () => process.exit());
lines.on('line', (granted) => {
  credits += Number(granted);
  grants.emit('grant');
  console.log(`${finished} 0`);
});
console.log('0 0');
for (let n = 0; n < PRODUCERS; n++) void produce(n);
for (let n = 0; n < STAGES * input.concurrency; n++) void work(n % STAGES);
