// Consecutive waiting calls of one kind take a single turn, so that a busy id or key is not limited to one call per round trip.
import { QueengateError } from './errors.js';
import { sendForWaiting } from './shared-request.js';
import { onAbort } from './time.js';
import { type Caller, captureCaller, type HeldToken } from './token.js';
import { aborted, type SendOptions, type Transport } from './transport.js';
import type { OrderedCall } from './write-order.js';

/** Sends the writes of several calls. They keep their places in the queue until it ends, or until they give up. */
interface SharedTurn<W, R> {
  /** How many still wait for a result. */
  callers: number;
  abandoned: AbortController;
  results: Promise<Map<SharingCall<W, R>, R | QueengateError>>;
}

interface SharingCall<W, R> extends OrderedCall {
  write: W;
  signal: AbortSignal | undefined;
  /** Set once the key function has given the call a token. */
  identity?: { token: string; caller: Caller };
  shared?: SharedTurn<W, R>;
}

/** Returns a result for each write, in order. If the write goes alone, it gets the caller's signal and no `callerLeft`. */
type Send<W, R> = (writes: W[], options: SendOptions) => Promise<(R | QueengateError)[]>;

/** Sends a write after the client's earlier writes to its resource. */
export async function writeTogether<W, R>(
  transport: Transport,
  { resource, kind, size, signal }: { resource: string; kind: string; size?: number; signal: AbortSignal | undefined },
  write: W,
  send: Send<W, R>,
): Promise<R> {
  const call: SharingCall<W, R> = { writes: [resource], size, write, signal, behind: 0 };
  const { tokens } = transport;
  const mayShare = transport.sameForAllCallers && !signal?.aborted;
  if (mayShare && !tokens) call.kind = kind;
  transport.order.join(call);
  try {
    if (mayShare && tokens && call.behind > 0) {
      const { token } = await tokens.hold(signal);
      if (token) {
        call.identity = { token, caller: captureCaller() };
        call.kind = `${kind} ${token}`;
      }
    }
    const error = call.behind > 0 ? await transport.awaitTurn(call, signal) : undefined;
    if (error && !call.shared) throw error;
    const turn = call.shared ?? shareTurn(transport, call, send);
    const result = turn ? await awaitResult(turn, call, signal) : (await send([write], { signal }))[0];
    if (result instanceof QueengateError) throw result;
    return result as R;
  } finally {
    transport.order.leave(call);
  }
}

/** Starts a turn with the calls behind this one. Returns undefined if it is alone. */
function shareTurn<W, R>(
  transport: Transport,
  call: SharingCall<W, R>,
  send: Send<W, R>,
): SharedTurn<W, R> | undefined {
  const calls = [call, ...transport.order.startFollowers(call)];
  if (calls.length === 1) return undefined;
  const abandoned = new AbortController();
  const callers = calls.flatMap((each) => each.identity?.caller ?? []);
  const held: HeldToken | undefined = call.identity && { token: call.identity.token, callers };
  const sendAll = () =>
    sendForWaiting(calls, (waiting, callerLeft) => {
      const writes = waiting.map((each) => each.write);
      return send(writes, { signal: abandoned.signal, held, callerLeft });
    });
  const turn = { callers: calls.length, abandoned, results: transport.tracer()?.detached(sendAll) ?? sendAll() };
  for (const each of calls) each.shared = turn;
  return turn;
}

function awaitResult<W, R>(turn: SharedTurn<W, R>, call: SharingCall<W, R>, signal: AbortSignal | undefined) {
  return new Promise<R | QueengateError | undefined>((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => {
      if (--turn.callers === 0) turn.abandoned.abort();
      resolve(aborted('unknown', signal?.reason));
    });
    turn.results.finally(unsubscribe).then((results) => resolve(results.get(call)), reject);
  });
}
