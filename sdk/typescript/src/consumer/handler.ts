import { type CancelTimer, now, startTimer } from '../clock.js';
import { Later, Reject } from '../errors.js';
import type { Nack } from '../lease.js';
import { type ConsumedMessage, errorText, type Message } from '../message.js';
import { onAbort } from '../time.js';
import { retryDelayMs } from './backoff.js';
import type { Context } from './context.js';
import type { Renewal } from './renewal.js';

/** Returning completes the message. Throwing retries it; see also `Reject` and `Later`. */
export type Handler<T> = (message: Message<T>) => unknown;

/** The interval of warnings about a handler that has not returned. */
const SLOW_HANDLER_MS = 300_000;

function isGenerator(value: unknown): boolean {
  return typeof value === 'object' && /^\[object (Async)?Generator\]$/.test(Object.prototype.toString.call(value));
}

/** Calls the application's handler for one worker, and turns its failure into a nack. */
export class HandlerRunner<T> {
  #running: { message: ConsumedMessage<T>; since: number; abandon(text: string): void } | undefined;
  /** The message of the latest handler, until that has ended. */
  #unfinished: ConsumedMessage<T> | undefined;
  /** One timer serves all calls, because a timer costs more than a short handler. */
  #cancelWarning: CancelTimer | undefined;

  constructor(
    private readonly context: Context,
    private readonly handler: Handler<T>,
  ) {
    onAbort(context.shutdown.cancellingHandlers, () => {
      this.#running?.abandon('the consumer has stopped');
      this.close();
    });
  }

  /** Whether the last `run` has left its handler running, after a timeout or a stop. */
  get handlerRunning(): boolean {
    return this.#unfinished !== undefined;
  }

  close(): void {
    this.#cancelWarning?.();
  }

  /**
   * Waits for the handler, but not beyond its timeout or the stop timeout. Returns how to report the message, unless it
   * is completed or its lease is lost.
   */
  async run(message: ConsumedMessage<T>, renewal: Renewal): Promise<Nack | undefined> {
    const { transport, options } = this.context;
    const { timeoutMs } = options;
    const span = transport.tracer()?.process(message, options.group);
    let cancelTimeout: CancelTimer | undefined;
    let failure: unknown;
    renewal.onLost = (error) => message.cancel(error);
    try {
      await new Promise<void>((resolve, reject) => {
        const abandon = (text: string) => {
          const reason = new Error(text);
          reject(reason);
          message.cancel(reason);
        };
        this.#running = { message, since: now(), abandon };
        this.#cancelWarning ??= startTimer(() => this.#warnIfSlow(), SLOW_HANDLER_MS);
        if (timeoutMs) cancelTimeout = startTimer(() => abandon(`handler timed out after ${timeoutMs} ms`), timeoutMs);
        (span?.within(() => this.#call(message)) ?? this.#call(message)).then(resolve, reject);
      });
      span?.end();
      return undefined;
    } catch (error) {
      failure = error;
      if (error instanceof Later) span?.end();
      else span?.fail(error);
    } finally {
      renewal.onLost = undefined;
      this.#running = undefined;
      cancelTimeout?.();
    }
    return renewal.lost ? undefined : this.#toNack(message, failure);
  }

  async #call(message: ConsumedMessage<T>): Promise<void> {
    this.#unfinished = message;
    try {
      Reflect.get(message, 'data'); // throws a Reject if the payload did not decode
      if (isGenerator(await this.handler(message))) {
        throw new TypeError('the handler returned a generator, whose code never runs; use a function without yield');
      }
    } finally {
      if (this.#unfinished === message) this.#unfinished = undefined;
    }
    // A commit that the handler did not await still decides whether the message is completed.
    if (message.committing) await message.committing;
  }

  #warnIfSlow(): void {
    this.#cancelWarning = undefined;
    if (!this.#running) return;
    const { message, since } = this.#running;
    const ms = now() - since;
    const slow = ms >= SLOW_HANDLER_MS;
    this.#cancelWarning = startTimer(() => this.#warnIfSlow(), SLOW_HANDLER_MS - (slow ? 0 : ms));
    const seconds = (Math.round(ms / SLOW_HANDLER_MS) * SLOW_HANDLER_MS) / 1000;
    if (slow) this.context.transport.warn(`handler is still running after ${seconds} s on ${this.#name(message)}`);
  }

  async #toNack(message: ConsumedMessage<T>, error: unknown): Promise<Nack | undefined> {
    const { transport, shutdown, options } = this.context;
    const { lease, index } = message.delivery;
    const name = this.#name(message);
    await lease.idle();
    if (lease.completed > index) {
      transport.warn(`handler failed after committing ${name}; it stays completed`, error);
      return undefined;
    }
    if (message.jobCancelled) return { status: 'retry' }; // its refusal is logged as the cancel
    if (error instanceof Later)
      return { status: 'retry', delayMs: error.delayMs, holdPartition: error.holdPartition || undefined };
    if (error instanceof Reject) {
      transport.warn(`rejected ${name}; it becomes a dead letter`, error);
      return { status: 'dlq', error: errorText(error, options.includeStack) };
    }
    if (shutdown.cancellingHandlers.aborted) {
      transport.warn(`cancelled the handler of ${name}; it will be delivered again`, error);
      return { status: 'retry' };
    }
    transport.warn(`handler failed on ${name}, delivery ${message.deliveryAttempt}`, error);
    const delayMs = retryDelayMs(this.context, message, error);
    return { status: 'failed', error: errorText(error, options.includeStack), delayMs };
  }

  #name(message: ConsumedMessage<T>): string {
    return `message ${message.transactionId} of ${this.context.queue}`;
  }
}
