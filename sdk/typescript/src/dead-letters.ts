import { encode, payloadTexts } from './codec.js';
import { checkOptions, signalOf } from './options.js';
import { type Call, type CallOptions, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';

export interface DeadLetter {
  id: string;
  transactionId: string | null;
  partition: string;
  group: string;
  /** The text of the last failure. */
  error: string;
  retryCount: number;
  failedAt: Date;
  headers: Record<string, string>;
  /** The payload, not validated. It is null if it was removed or the key may not read it. */
  data: unknown;
  /** The payload's JSON text, for a codec. */
  json: string;
}

export interface DeadLetterFilter extends CallOptions {
  group?: string;
  partition?: string;
}

export interface RedriveOptions extends DeadLetterFilter {
  /** Takes only dead letters whose error contains this text. */
  error?: string;
  /** Takes only this many, the oldest first. */
  limit?: number;
  /** Messages per second. Default: 100. */
  rate?: number;
}

export interface Redrive {
  id: string;
  state: 'running' | 'done' | 'cancelled' | 'failed';
  moved: number;
  remaining: number;
}

/** The messages of a queue that a group has given up on. */
export class DeadLetters {
  /** @internal */
  constructor(
    private readonly transport: Transport,
    private readonly queue: string,
  ) {}

  /** Iterates over the dead letters, the newest first. */
  async *list(filter: DeadLetterFilter = {}): AsyncGenerator<DeadLetter, void> {
    let cursor: string | undefined;
    do {
      const { body, text } = await this.transport.send<wire.DeadLetterList>({
        method: 'GET',
        path: '/dlq',
        query: { ...this.#query(filter), cursor },
        signal: filter.signal,
      });
      const texts = payloadTexts(text);
      yield* body.messages.map((letter, i) => ({
        id: letter.id,
        transactionId: letter.transactionId,
        partition: letter.partition,
        group: letter.consumerGroup,
        error: letter.errorMessage,
        retryCount: letter.retryCount,
        failedAt: new Date(letter.failedAt),
        headers: letter.headers ?? {},
        data: letter.data ?? null,
        json: texts[i] ?? 'null',
      }));
      cursor = body.nextCursor ?? undefined;
    } while (cursor);
  }

  /** Moves a dead letter to the end of its partition, for the group that gave it up. A second call gets 404. */
  async replay(id: string, options: CallOptions = {}): Promise<void> {
    const signal = signalOf(options);
    await this.transport.send({ method: 'POST', path: `/dlq/${segment(id)}/replay`, repeatable: true, signal });
  }

  /** Starts to replay many dead letters on the server, and returns at once. */
  async redrive(options: RedriveOptions = {}): Promise<Redrive> {
    checkOptions(options, 'group', 'partition', 'error', 'limit', 'rate', 'signal');
    const { group, partition, error, limit, rate, signal } = options;
    const request = { queue: this.queue, consumerGroup: group, limit, rate, filter: { partition, error } };
    return this.#redrive({ method: 'POST', path: '/dlq/redrive', body: encode<wire.RedriveRequest>(request), signal });
  }

  async redriveStatus(id: string, options: CallOptions = {}): Promise<Redrive> {
    const signal = signalOf(options);
    return this.#redrive({ method: 'GET', path: `/dlq/redrive/${segment(id)}`, signal });
  }

  /** Deletes dead letters and returns how many. */
  async purge(filter: DeadLetterFilter = {}): Promise<number> {
    const call = { method: 'DELETE', path: '/dlq', query: this.#query(filter), repeatable: true } as const;
    for (let deleted = 0; ;) {
      const { body } = await this.transport.send<wire.DeadLettersPurged>({ ...call, signal: filter.signal });
      deleted += body.deleted;
      if (!body.more) return deleted;
    }
  }

  #query(filter: DeadLetterFilter) {
    checkOptions(filter, 'group', 'partition', 'signal');
    return { queue: this.queue, consumerGroup: filter.group, partition: filter.partition };
  }

  async #redrive(call: Call<wire.RedriveState>): Promise<Redrive> {
    const { id, state, progress } = (await this.transport.send(call)).body;
    return { id, state, moved: Number(progress.moved), remaining: Number(progress.remaining) };
  }
}
