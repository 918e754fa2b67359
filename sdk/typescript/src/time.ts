import { startTimer } from './clock.js';
import { integer } from './errors.js';

const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `callback` when the signal aborts, or now if it has, and returns a function that unsubscribes. All callbacks of a
 * signal share one listener, because Node warns of a leak at more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (!signal || signal.aborted) {
    if (signal) callback();
    return () => undefined;
  }
  const set = callbacks.get(signal) ?? new Set();
  if (!callbacks.has(signal)) {
    callbacks.set(signal, set);
    signal.addEventListener('abort', () => [...set].forEach((each) => each()), { once: true });
  }
  set.add(callback);
  return () => set.delete(callback);
}

/** Waits, and resolves to false if the signal ended the wait. */
export function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = startTimer(() => {
      unsubscribe();
      resolve(true);
    }, ms);
    const unsubscribe = onAbort(signal, () => {
      cancel();
      resolve(false);
    });
  });
}

/** Converts an option to the server's whole seconds, rounding up. */
export function seconds(name: string, ms: number): number {
  return Math.ceil(integer(name, Math.ceil(ms), 1, 1000 * (2 ** 31 - 1)) / 1000);
}
