import type { ItemOptions } from '../item.js';
import type * as wire from '../wire.js';
import type { Guard } from './guard.js';
import { headerAccess } from './headers.js';
import * as otel from './opentelemetry.js';
import { Span } from './span.js';

/** Returns a function that gives a client's tracer while the application traces. That may begin at any time. */
export function tracerSource(url: string, guard: Guard): () => Tracer | undefined {
  let tracer: Tracer | undefined;
  return () => {
    const providers = otel.registeredProviders();
    if (!providers) return undefined;
    if (!tracer?.uses(providers)) tracer = guard(() => new Tracer({ ...providers }, new URL(url), guard));
    return tracer;
  };
}

/** Starts the spans of OpenTelemetry's messaging conventions. docs/guides/job-tracing.md lists them. */
export class Tracer {
  readonly #tracer: otel.Tracer;

  constructor(
    private readonly providers: otel.Providers,
    private readonly server: { hostname: string; port: string },
    private readonly guard: Guard,
  ) {
    this.#tracer = providers.trace.getTracer('queengate');
  }

  uses({ trace, context, propagation }: otel.Providers): boolean {
    const own = this.providers;
    return own.trace === trace && own.context === context && own.propagation === propagation;
  }

  /** Starts the span of a call that stores messages. Those that already name a span keep it, and are linked. */
  send(queue: string | undefined, messages: readonly ItemOptions[]): Span {
    const own = messages.map(({ headers }) => this.#creationContext(headers));
    const attributes =
      messages.length === 1
        ? { 'messaging.destination.partition.id': messages[0]?.partition }
        : { 'messaging.batch.message_count': messages.length };
    const kind = own.every(Boolean) ? otel.SpanKind.CLIENT : otel.SpanKind.PRODUCER;
    return this.#start('send', queue, { kind, attributes, links: linksTo(own) });
  }

  /** Gives a message of a transaction its own span, and returns its options with that in their headers. */
  create<Options extends ItemOptions>(queue: string, options: Options): Options {
    if (this.#creationContext(options.headers)) return options;
    const attributes = { 'messaging.destination.partition.id': options.partition };
    const span = this.#start('create', queue, { kind: otel.SpanKind.PRODUCER, attributes, links: [] });
    span.end();
    return span.inject(options);
  }

  /** Starts the span of one attempt. A span around the consumer is only linked, or all jobs would share its trace. */
  process(
    message: Pick<wire.Message, 'id' | 'queue' | 'partition' | 'headers' | 'deliveryAttempt'>,
    group: string | undefined,
  ): Span {
    const parent = this.#extract(message.headers);
    const links = linksTo([parent, this.providers.context.active()].map(otel.spanContextOf));
    const attributes = {
      'messaging.consumer.group.name': group,
      'messaging.destination.partition.id': message.partition,
      'messaging.message.id': message.id,
      'messaging.queengate.delivery_attempt': message.deliveryAttempt,
    };
    return this.#start('process', message.queue, { kind: otel.SpanKind.CONSUMER, attributes, links }, parent);
  }

  /** Records a pop once its links are known. An empty one has no span. */
  async receive(queue: string, group: string | undefined, pop: Promise<{ messages: wire.Message[] }>): Promise<void> {
    const startTime = new Date();
    const start = (messages: wire.Message[]) => {
      const attributes = { 'messaging.consumer.group.name': group, 'messaging.batch.message_count': messages.length };
      const links = linksTo(messages.map(({ headers }) => this.#creationContext(headers)));
      return this.#start('receive', queue, { kind: otel.SpanKind.CLIENT, attributes, links, startTime });
    };
    try {
      const { messages } = await pop;
      if (messages.length > 0) start(messages).end();
    } catch (error) {
      start([]).fail(error);
    }
  }

  /** Runs a request of several callers outside their traces, so that HTTP instrumentation attributes it to none. */
  detached<T>(work: () => T): T {
    const { context } = this.providers;
    return context.with(context.active().deleteValue(otel.SPAN_KEY).deleteValue(otel.BAGGAGE_KEY), work);
  }

  #extract(headers: otel.Carrier | undefined): otel.Context {
    const { context, propagation } = this.providers;
    const base = context.active().deleteValue(otel.SPAN_KEY);
    return (headers && this.guard(() => propagation?.extract(base, headers, headerAccess))) ?? base;
  }

  #creationContext(headers: otel.Carrier | undefined): otel.SpanContext | undefined {
    return headers && otel.spanContextOf(this.#extract(headers));
  }

  #start(
    operation: string,
    queue: string | undefined,
    options: otel.SpanOptions,
    parent = this.providers.context.active(),
  ): Span {
    const attributes: otel.Attributes = {
      'messaging.system': 'queengate',
      'messaging.operation.name': operation,
      'messaging.operation.type': operation,
      'server.address': this.server.hostname,
    };
    if (this.server.port) attributes['server.port'] = Number(this.server.port);
    if (queue) attributes['messaging.destination.name'] = queue;
    for (const [name, value] of Object.entries(options.attributes)) if (value !== undefined) attributes[name] = value;
    const span = this.guard(() =>
      this.#tracer.startSpan(queue ? `${operation} ${queue}` : operation, { ...options, attributes }, parent),
    );
    return new Span(this.providers, span, span ? parent.setValue(otel.SPAN_KEY, span) : parent, this.guard);
  }
}

/** The consecutive messages of a push share a link, since OpenTelemetry keeps only 128 by default. */
function linksTo(contexts: (otel.SpanContext | undefined)[]): otel.SpanOptions['links'] {
  return contexts.flatMap((context, i) => (context && context.spanId !== contexts[i - 1]?.spanId ? [{ context }] : []));
}
