import { now, startTimer } from './clock.js';

/** Limits the pushes that take one turn. */
const MAX_SHARED_LENGTH = 1 << 20;
const SLOW_WAIT_MS = 1000;
const WARNING_INTERVAL_MS = 60_000;

/** Names something that calls overwrite, such as a job id or a KV key. */
export function resource(
  kind: 'job' | 'timer' | 'kv' | 'renewal' | 'queue' | 'group' | 'schedule',
  ...names: string[]
): string {
  return `${kind}\0${names.join('\0')}`;
}

export function jobResource(queue: string, partition: string | undefined, transactionId: string): string {
  return resource('job', queue, partition || 'Default', transactionId);
}

/** What the server's limits apply to. */
export interface Extent {
  size: number;
  delayMs: number;
}

export interface OrderedCall {
  writes: string[];
  /** If set, the call has one resource, and may take a turn with the calls of this kind next to it. */
  kind?: string;
  /** What it adds to a shared request. */
  size?: number;
  /** In how many queues it waits. */
  behind: number;
  /** Is called when `behind` reaches 0. */
  onReady?: () => void;
}

/**
 * Lets the calls that write a resource run in order of arrival. Otherwise a slow or retried request could overwrite a
 * newer one. A call joins all its queues at once, so calls cannot deadlock.
 */
export class WriteOrder {
  /** By kind of resource, the largest overwrite that the server has accepted. */
  readonly accepted = { kv: { size: 0, delayMs: 0 }, timer: { size: 0, delayMs: 0 } };
  /** In each, the calls that have started come first. */
  readonly #queues = new Map<string, OrderedCall[]>();
  #warnedAt = -Infinity;

  constructor(private readonly warn: (event: string) => void) {}

  join(call: OrderedCall): void {
    for (const name of new Set(call.writes)) {
      const queue = this.#queues.get(name) ?? [];
      if (queue.push(call) > 1) call.behind++;
      else this.#queues.set(name, queue);
    }
  }

  leave(call: OrderedCall): void {
    for (const name of new Set(call.writes)) {
      const queue = this.#queues.get(name) ?? [];
      const at = queue.indexOf(call);
      queue.splice(at, 1);
      const [next] = queue;
      if (!next) this.#queues.delete(name);
      else if (at === 0) advance(next);
    }
  }

  /**
   * Keeps the waiting calls of a resource from starting until the returned function is called. A running call uses it
   * before it leaves, if its write is in a request that goes on for other callers.
   */
  block(name: string): () => void {
    const call = { writes: [name], behind: 0 };
    this.#queues.set(name, [call, ...(this.#queues.get(name) ?? [])]);
    return () => this.leave(call);
  }

  /** Lets the next waiting calls start, as far as they have the kind of this running call. Returns them. */
  startFollowers<C extends OrderedCall>({ writes: [name = ''], kind, size = 0 }: C): C[] {
    const started: C[] = [];
    for (const next of this.#queues.get(name) ?? []) {
      if (next.behind === 0) continue;
      size += next.size ?? 0;
      if (!kind || next.kind !== kind || size > MAX_SHARED_LENGTH) break;
      advance(next);
      started.push(next as C);
    }
    return started;
  }

  /** Logs a warning if the call still waits after a second. Returns a function that cancels that. */
  warnIfSlow(call: OrderedCall): () => void {
    return startTimer(() => {
      const blocker = call.writes.find((name) => this.#queues.get(name)?.[0] !== call);
      const [kind, ...names] = blocker?.split('\0') ?? [];
      if (!kind || kind === 'renewal' || now() < this.#warnedAt + WARNING_INTERVAL_MS) return;
      this.#warnedAt = now();
      this.warn(
        `a call has waited over a second for earlier writes to the same id or key (${kind} ${JSON.stringify(names)}); ` +
          'the server is slow, or these calls cannot share a request',
      );
    }, SLOW_WAIT_MS);
  }
}

function advance(call: OrderedCall): void {
  if (call.behind > 0 && --call.behind === 0) call.onReady?.();
}
