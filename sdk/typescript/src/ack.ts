import { LeaseLostError, QueengateError, UnavailableError } from './errors.js';
import { type Call, invalidResponse, type Reply, type Transport } from './transport.js';
import type * as wire from './wire.js';

/** The response to a pop, with its whole text. */
export type Popped = wire.PopAnswer & { text: string };

/** `popped` is absent if the server has ignored or refused the pop. */
export type AckReply = Reply<wire.AckResult[]> & { popped?: Popped };

type AckBody = wire.AckResult[] | (wire.PopAnswer & { result: wire.AckResult[] });
type AckOptions = Pick<Call<unknown>, 'signal' | 'retry' | 'timeoutMs' | 'onOverdue' | 'onLost'>;

/** Sends the acks of one lease, and throws unless the server accepts them all. */
export async function acknowledge(transport: Transport, acks: wire.AckRequest[], options: AckOptions): Promise<void> {
  const reply = await sendAcks(transport, acks, { ...options, check: serverFault });
  const refused = reply.body.find((result) => !result.success);
  if (refused) throw refusal(refused, reply);
}

/** Sends acks of one group. The reply has a result for each. `pop` asks for the next leases, without waiting. */
export async function sendAcks(
  transport: Transport,
  acknowledgments: wire.AckRequest[],
  { signal, retry, timeoutMs, onOverdue, onLost, check }: AckOptions & { check?: typeof serverFault },
  pop?: Call<unknown>['query'],
): Promise<AckReply> {
  const { consumerGroup } = acknowledgments[0] as wire.AckRequest;
  const reply = await transport.send<AckBody | undefined>({
    method: 'POST',
    slots: 'lease',
    underLease: true,
    path: '/ack/batch',
    query: pop && { next: true, ...pop, wait: true, timeout: 0 },
    body: JSON.stringify({ consumerGroup, acknowledgments } satisfies wire.AckBatchRequest),
    repeatable: true,
    signal,
    retry,
    timeoutMs,
    onOverdue,
    onLost,
    check(attempt) {
      const results = Array.isArray(attempt.body) ? attempt.body : attempt.body?.result;
      if (!Array.isArray(results)) return invalidResponse(attempt);
      for (const result of results) if (!result.success) transport.recordOutage(result.code);
      return check?.(results, attempt);
    },
  });
  const body = reply.body as AckBody;
  if (Array.isArray(body)) return { ...reply, body };
  const { result, messages, leases, prefetch } = body;
  return { ...reply, body: result, popped: { messages, leases, prefetch, text: reply.text } };
}

/** Only an ack that the server could not decide has an `outcome`. */
export function serverFault(results: wire.AckResult[], reply: Reply<unknown>): QueengateError | undefined {
  const faults = results.filter((result) => !result.success && result.outcome);
  const fault = faults.find((result) => result.outcome === 'unknown') ?? faults[0];
  if (!fault) return undefined;
  const { status, requestId } = reply;
  const details = { code: fault.code ?? 'internal', outcome: fault.outcome, status, requestId };
  return new UnavailableError(fault.error ?? 'the ack failed', details);
}

export function refusal(
  { code = 'ack_rejected', error, cancelledOffset }: wire.AckResult,
  reply: AckReply,
): QueengateError {
  const details = { code, status: reply.status, requestId: reply.requestId, cancelledOffset };
  if (reply.unsure) {
    const message = 'the response to an ack was lost and its repeat was refused; the ack has probably taken effect';
    return new QueengateError(message, { ...details, outcome: 'unknown' });
  }
  return new (code === 'invalid_lease' ? LeaseLostError : QueengateError)(error ?? 'the ack was refused', details);
}
