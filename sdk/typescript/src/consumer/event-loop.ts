// Keeps handlers that block the event loop from starving lease renewals and acks. Left alone, each turn of the loop would run
// one handler of every worker, and a renewal needs several turns. The state is global, because the loop is.
import { afterTurn, type CancelTimer, now, startTimer } from '../clock.js';
import { sleep } from '../time.js';

const TICK_MS = 25;
const BLOCKED_AFTER_MS = 100;
/** How long handlers wait for requests that take longer, as in an outage. */
const MAX_PAUSE_MS = 2000;

const watches = new Set<BlockWatch>();
const requests = new Set<Promise<unknown>>();
let cancelTick: CancelTimer | undefined;
let tickedAt = 0;
let blocked = false;
let pause: Promise<void> | undefined;

function check(): void {
  const time = now();
  if (time - tickedAt < BLOCKED_AFTER_MS) return;
  for (const watch of watches) watch.record(time - tickedAt);
  blocked = true;
  tickedAt = time;
}

function tick(): void {
  check();
  tickedAt = now();
  cancelTick = startTimer(tick, TICK_MS);
}

/** Records the longest block of the event loop until `end`. The loop is monitored while there is a watch. */
export class BlockWatch {
  #longestMs = 0;

  constructor() {
    if (watches.size === 0) {
      tickedAt = now();
      blocked = false;
      cancelTick = startTimer(tick, TICK_MS);
    }
    watches.add(this);
  }

  longestMs(): number {
    if (watches.has(this)) check();
    return this.#longestMs;
  }

  record(ms: number): void {
    this.#longestMs = Math.max(this.#longestMs, ms);
  }

  end(): void {
    if (watches.delete(this) && watches.size === 0) cancelTick?.();
  }
}

/** Marks a renewal or an ack that handlers must not starve. */
export function urgent<T>(request: Promise<T>): Promise<T> {
  const settled: Promise<unknown> = request.catch(() => undefined).then(() => requests.delete(settled));
  requests.add(settled);
  return request;
}

/** Returns a pause to wait for if the loop has been blocked. Start a handler only directly after it returns nothing. */
export function pauseAfterBlock(): Promise<void> | undefined {
  check();
  if (blocked) pause ??= letRequestsFinish();
  return pause;
}

async function letRequestsFinish(): Promise<void> {
  await sleep(5); // renewals and acks that are due start now
  await new Promise<void>(afterTurn); // overdue timers of different lengths may fire out of order
  const done = new AbortController();
  await Promise.race([Promise.all(requests), sleep(MAX_PAUSE_MS, done.signal)]);
  done.abort();
  check();
  tickedAt = now();
  blocked = false;
  pause = undefined;
}
