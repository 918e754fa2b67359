import { parseExact } from './bigint.js';
import { decode, encodePayload, fromBase64, type PayloadOptions } from './codec.js';
import { invalidArgument, QueengateError } from './errors.js';
import { newTransactionId } from './id.js';
import { type ItemOptions, TIMER_OPTIONS } from './item.js';
import { checkOptions, signalOf } from './options.js';
import { writeNewest } from './overwrites.js';
import { dueTime, type Encoded, encodeTimerOperation } from './push.js';
import { type CallOptions, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';
import { resource } from './write-order.js';

/** When a timer fires. `at` goes by the server's clock. */
export type TimerOptions = ItemOptions & ({ delayMs: number; at?: undefined } | { at: Date; delayMs?: undefined });

/** How long the server may take to store a timer after the request has timed out. */
const REPEAT_MARGIN_MS = 10_000;

export interface Timer {
  key: string;
  partition: string;
  deliverAt: Date;
}

function timerDue(options: TimerOptions): { delayMs: number } | { runAt: string } {
  const due = dueTime({ delayMs: options.delayMs, at: options.at ?? undefined }); // a null at means none
  if (!due) throw invalidArgument('a timer needs delayMs or at');
  return due;
}

function delayOf(options: TimerOptions): number {
  const due = timerDue(options);
  return 'delayMs' in due ? due.delayMs : Math.max(0, Date.parse(due.runAt) - Date.now());
}

export function encodeTimer<T>(
  queue: string,
  key: string,
  data: T,
  options: TimerOptions,
  format?: PayloadOptions<T>,
  traced?: ItemOptions,
): Encoded {
  const timer: wire.TimerOperation = {
    op: 'schedule',
    queue,
    timerKey: key,
    partition: options.partition,
    ...timerDue(options),
    txn: options.transactionId || newTransactionId(),
  };
  return encodeTimerOperation(timer, encodePayload(data, format), options, traced);
}

function toTimer(timer: wire.Timer): Timer {
  return { key: timer.timerKey, partition: timer.partition, deliverAt: new Date(timer.deliverAt) };
}

/** Messages that are pushed to a queue later. A key identifies each until it fires. */
export class Timers<T> {
  /** @internal */
  constructor(
    private readonly transport: Transport,
    private readonly queue: string,
    private readonly payload: PayloadOptions<T>,
  ) {}

  /**
   * Schedules a timer, replacing a pending one with this key. After an unknown outcome it is retried only until the
   * client's timeout plus ten seconds before the timer is due, or it could fire twice. A delayed `push` is always retried.
   */
  async schedule(
    key: string,
    data: T,
    options: TimerOptions & CallOptions,
  ): Promise<{ messageId: string; deliverAt: Date }> {
    checkOptions(options, ...TIMER_OPTIONS, 'signal');
    const span = this.transport.tracer()?.send(this.queue, [options]);
    const send = () => {
      const { json, untraced } = encodeTimer(this.queue, key, data, options, this.payload, span?.inject(options));
      const { transport } = this;
      const { partition, signal } = options;
      const delayMs = delayOf(options);
      const repeatUntil = Date.now() + delayMs - transport.timeoutMs - REPEAT_MARGIN_MS;
      const call = { resource: resource('timer', this.queue, key), kind: `schedule ${partition}`, signal };
      return writeNewest<wire.TimerResult>(transport, call, transport.order.accepted.timer, {
        size: json.length,
        delayMs,
        send: (options) => transport.operate('/timers', json, false, { ...options, repeatUntil }, untraced),
        replaced: (newer) => newer,
      });
    };
    const result = await (span ? span.run(send) : send());
    return { messageId: result.messageId, deliverAt: new Date(result.deliverAt) };
  }

  /** Resolves to true if the timer was pending and will never fire. After false it may have fired. */
  async cancel(key: string, options: CallOptions = {}): Promise<boolean> {
    const signal = signalOf(options);
    const call = { path: this.#path(key), writes: [resource('timer', this.queue, key)], signal };
    const { body } = await this.transport.send<wire.TimerResult>({ method: 'DELETE', ...call });
    return body.status === 'cancelled';
  }

  /** Returns a pending timer, or null. `data` is undefined if the key may not read payloads. */
  async get(key: string, options: CallOptions = {}): Promise<(Timer & { data: T | undefined }) | null> {
    const signal = signalOf(options);
    const { body } = await this.transport.send<wire.Timer>({ method: 'GET', path: this.#path(key), signal });
    if (!body.found) return null;
    if (!body.payload) return { ...toTimer(body), data: undefined };
    if (body.payloadZstd) {
      throw new QueengateError('cannot read a timer that was scheduled with payloadZstd', { code: 'invalid_response' });
    }
    const json = fromBase64(body.payload);
    return { ...toTimer(body), data: decode(this.payload, parseExact(json), json) };
  }

  /** Iterates over the pending timers, ordered by key. */
  async *list(options: { prefix?: string } & CallOptions = {}): AsyncGenerator<Timer, void> {
    checkOptions(options, 'prefix', 'signal');
    const { prefix, signal } = options;
    const path = `/timers/${segment(this.queue)}`;
    let after: string | undefined;
    do {
      const { body } = await this.transport.send<wire.TimerPage>({
        method: 'GET',
        path,
        query: { prefix, after },
        signal,
      });
      yield* body.rows.map(toTimer);
      after = body.nextAfter ?? undefined;
    } while (after);
  }

  #path(key: string): string {
    return `/timers/${segment(this.queue)}/${segment(key)}`;
  }
}
