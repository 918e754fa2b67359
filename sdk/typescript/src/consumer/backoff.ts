import { integer, MAX_DELAY_MS } from '../errors.js';
import type { ConsumedMessage } from '../message.js';
import type { Context } from './context.js';

function defaultBackoff(failures: number): number {
  return Math.min(2000 * 3 ** (failures - 1), 60_000) * (1 + Math.random() / 4);
}

/** Returns the delay before the retry of a failed message, or undefined to leave it to the queue. */
export function retryDelayMs(
  { options, transport }: Context,
  message: ConsumedMessage<unknown>,
  error: unknown,
): number | undefined {
  const { backoff } = options;
  if (backoff !== undefined && typeof backoff !== 'function') return backoff === false ? undefined : backoff;
  const failures = message.failures + 1;
  try {
    if (backoff) return integer('backoff', Math.ceil(Math.min(backoff(failures, error), MAX_DELAY_MS)), 0);
  } catch (cause) {
    transport.warn('the backoff function failed; using the default', cause);
  }
  return message.delivery.lease.messages[0]?.retryBackoffMs ? undefined : Math.ceil(defaultBackoff(failures));
}
