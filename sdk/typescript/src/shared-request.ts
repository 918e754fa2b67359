// A request that several callers share must not store the write of one that has given up, unless an attempt may have already.
import { QueengateError } from './errors.js';

/** Ends a shared request before an attempt, so that it can be built again without the cancelled call. */
export class CallerLeftError extends QueengateError {
  constructor() {
    super('a caller of the shared request has given up', { code: 'aborted', outcome: 'none' });
  }
}

/**
 * Sends the calls whose callers still wait, and returns their results. `send` returns a result for each call, and passes
 * `callerLeft` to the transport.
 */
export async function sendForWaiting<Call extends { signal: AbortSignal | undefined }, R>(
  calls: Call[],
  send: (waiting: Call[], callerLeft: () => boolean) => Promise<R[]>,
): Promise<Map<Call, R>> {
  const results = new Map<Call, R>();
  for (;;) {
    const waiting = calls.filter((call) => !call.signal?.aborted && !results.has(call));
    if (waiting.length === 0) return results;
    const sent = await send(waiting, () => waiting.some((call) => call.signal?.aborted));
    waiting.forEach((call, i) => {
      if (!isUnsent(sent[i])) results.set(call, sent[i] as R);
    });
  }
}

/** A failed push has its error in a member. */
function isUnsent(result: unknown): boolean {
  return ((result as { error?: unknown } | undefined)?.error ?? result) instanceof CallerLeftError;
}
