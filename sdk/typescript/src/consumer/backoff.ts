import { integer, MAX_DELAY_MS } from '../errors.js';
import type { Lease, Nack } from '../lease.js';
import type { Message } from '../message.js';
import type { Context } from './context.js';

const MAX_TRACKED_MESSAGES = 10_000;

function defaultBackoff(failures: number): number {
  return Math.min(2000 * 3 ** (failures - 1), 60_000) * (1 + Math.random() / 4);
}

/** Chooses the delay before the retry of a failed message. */
export class Backoff {
  /** By message id, the deliveries that raised `deliveryAttempt` although that message did not fail. */
  readonly #harmlessDeliveries = new Map<string, number>();

  constructor(private readonly context: Context) {}

  /** Returns undefined to leave the delay to the queue. */
  delayMs(message: Message, error: unknown): number | undefined {
    const { backoff } = this.context.options;
    if (backoff !== undefined && typeof backoff !== 'function') return backoff === false ? undefined : backoff;
    const { lease, index } = message.delivery;
    const reported = lease.messages[index]?.failures;
    const failures =
      reported === undefined ? Math.max(1, message.deliveryAttempt - this.#harmless(message, index)) : reported + 1;
    try {
      if (backoff) return integer('backoff', Math.ceil(Math.min(backoff(failures, error), MAX_DELAY_MS)), 0);
    } catch (cause) {
      this.context.transport.warn('the backoff function failed; using the default', cause);
    }
    return lease.messages[0]?.retryBackoffMs ? undefined : Math.ceil(defaultBackoff(failures));
  }

  /** Keeps the counts of the two messages with which the next pop of the partition can begin. */
  recordNack({ messages, completed }: Lease, nack: Nack): void {
    const counts = this.#harmlessDeliveries;
    const [message, next] = messages.slice(completed, completed + 2);
    if (message) counts.set(message.id, this.#harmless(message, completed) + (nack.status === 'retry' ? 1 : 0));
    if (next) counts.set(next.id, next.deliveryAttempt);
    // Forgetting a message only lengthens its next backoff.
    for (const id of counts.keys()) {
      if (counts.size <= MAX_TRACKED_MESSAGES) break;
      counts.delete(id);
    }
  }

  forget({ id }: { id: string }): void {
    this.#harmlessDeliveries.delete(id);
  }

  /** A failure moves the cursor to just before its message, so only the first message of a pop can have failed before. */
  #harmless({ id, deliveryAttempt }: { id: string; deliveryAttempt: number }, index: number): number {
    return index > 0 ? deliveryAttempt - 1 : (this.#harmlessDeliveries.get(id) ?? 0);
  }
}
