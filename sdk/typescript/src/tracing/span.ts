import { describe, isError, QueengateError } from '../errors.js';
import type { ItemOptions } from '../item.js';
import type { Guard } from './guard.js';
import { headerAccess, withTrace } from './headers.js';
import * as otel from './opentelemetry.js';

/** A started span, with the context in which it is current. If it could not be started, it records nothing. */
export class Span {
  #headers: otel.Carrier | undefined;

  constructor(
    private readonly providers: otel.Providers,
    private readonly span: otel.Span | undefined,
    private readonly context: otel.Context,
    private readonly guard: Guard,
  ) {}

  /** Returns a message's options with this span in their headers. */
  inject<Options extends ItemOptions>(options: Options): Options {
    if (!this.#headers) {
      this.guard(() => this.providers.propagation?.inject(this.context, (this.#headers = {}), headerAccess));
    }
    const { partition, transactionId, headers } = options; // spreading alone would lose the getters of a class
    return { ...options, partition, transactionId, headers: withTrace(headers, this.#headers ?? {}) };
  }

  /** Makes this span current while `work` runs. */
  within<T>(work: () => T): T {
    return this.providers.context.with(this.context, work);
  }

  /** Like `within`, and ends the span with the result. */
  async run<T extends object>(work: () => Promise<T>): Promise<T> {
    try {
      const result = await this.within(work);
      this.end(result);
      return result;
    } catch (error) {
      this.fail(error);
      throw error;
    }
  }

  end(result?: { messageId?: string | null }): void {
    if (result?.messageId) this.span?.setAttribute('messaging.message.id', result.messageId);
    this.guard(() => this.span?.end());
  }

  fail(error: unknown): void {
    const message = describe(error);
    const type = error instanceof QueengateError ? error.code : isError(error) ? error.name : '_OTHER';
    this.guard(() => {
      this.span?.recordException(isError(error) ? error : message);
      this.span?.setAttribute('error.type', type);
      this.span?.setStatus({ code: otel.STATUS_ERROR, message });
    });
    this.end();
  }
}
