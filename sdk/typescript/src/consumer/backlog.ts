import { now } from '../clock.js';
import { QueengateError } from '../errors.js';
import type { Lease } from '../lease.js';
import { RateLimitRetry } from '../retry.js';
import { sleep } from '../time.js';
import { segment, type Transport } from '../transport.js';
import type * as wire from '../wire.js';

const CHECK_MS = 4000;
const CHECKS = 3;

interface Partition {
  /** The batches that are being handled. */
  leases: Set<Lease>;
  /** When the message returns that others wait behind, by `now()`. */
  retryAt: number;
  /** Since the last check, a full batch has arrived late. */
  behind: boolean;
  checks: number;
}

function hasUnstarted({ completed, messages }: Lease): boolean {
  return completed + 1 < messages.length;
}

/**
 * Tells the user when the order of a partition keeps a consumer from using its concurrency. It logs once if a partition
 * has a backlog at three checks in a row, with fewer partitions at work than workers.
 */
export class BacklogWatch {
  readonly #partitions = new Map<string, Partition>();
  #mayRead = true;

  constructor(
    private readonly transport: Transport,
    private readonly queue: string,
    private readonly options: { group: string | undefined; concurrency: number; batch: number },
  ) {}

  /** Records the start of a batch, and returns the function that records its end. */
  begin(lease: Lease): (retryDelayMs?: number) => void {
    const { partition, deliveryAttempt, createdAt, unordered } = lease.messages[0] as wire.Message;
    if (unordered) return () => undefined; // no order holds its jobs back, though a rate limit may
    const state = this.#partitions.get(partition) ?? { leases: new Set(), retryAt: 0, behind: false, checks: 0 };
    if (this.#partitions.size < this.options.concurrency) this.#partitions.set(partition, state);
    state.leases.add(lease);
    if (lease.messages.length === this.options.batch && deliveryAttempt === 1) {
      state.behind ||= Date.now() - Date.parse(createdAt) > 1000;
    }
    return (retryDelayMs = 0) => {
      if (state.leases.delete(lease)) state.retryAt = hasUnstarted(lease) ? now() + retryDelayMs : 0;
    };
  }

  async run(signal: AbortSignal): Promise<void> {
    const { concurrency, group } = this.options;
    while (concurrency > 1 && (await sleep(CHECK_MS, signal))) {
      const suspect = this.#check();
      if (!suspect) continue;
      try {
        if (this.#mayRead) {
          if ((await this.#read<wire.QueueDetail>('', { limit: 1 }, signal)).options.unordered) return;
          // Only the server knows what was pushed behind a slow message.
          suspect.backlog ||= (await this.#read<wire.Depth>('/depth', { group, limit: 1 }, signal)).ready > 0;
        }
      } catch (error) {
        this.#mayRead = !(error instanceof QueengateError && error.status === 403);
      }
      if (suspect.backlog && !signal.aborted) {
        this.transport.warn(
          `partition ${suspect.name} of ${this.queue} has a backlog while workers are idle, because a partition runs one ` +
            'handler at a time; if its messages need no order, call configure({ unordered: true }), or else use more partitions',
        );
        return;
      }
    }
  }

  async #read<T>(suffix: string, query: Record<string, string | number | undefined>, signal: AbortSignal): Promise<T> {
    const path = `/resources/queues/${segment(this.queue)}${suffix}`;
    return (await this.transport.send<T>({ method: 'GET', path, query, signal, retry: new RateLimitRetry() })).body;
  }

  /** Returns a partition that has been busy for long, and whether it is known to have a backlog. */
  #check(): { name: string; backlog: boolean } | undefined {
    let suspect: { name: string; backlog: boolean } | undefined;
    const idle = this.#partitions.size < this.options.concurrency;
    for (const [name, state] of this.#partitions) {
      const { leases, behind } = state;
      const delayed = leases.size === 0 && now() < state.retryAt;
      if (leases.size === 0 && !delayed && !behind) {
        this.#partitions.delete(name);
        continue;
      }
      state.checks = idle && leases.size <= 1 ? state.checks + 1 : 0;
      if (state.checks === CHECKS) {
        if (!suspect?.backlog) suspect = { name, backlog: delayed || behind || [...leases].some(hasUnstarted) };
        state.checks = 0;
      }
      state.behind = false;
    }
    return suspect;
  }
}
