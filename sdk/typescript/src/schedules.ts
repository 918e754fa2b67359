import { encode, encodePayload } from './codec.js';
import { QueengateError } from './errors.js';
import { checkOptions, signalOf } from './options.js';
import { type NoInfer, target, type TypedQueue } from './transaction.js';
import { type Call, type CallOptions, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';
import { resource } from './write-order.js';

export interface ScheduleConfig {
  queue: string;
  partition?: string;
  /** Minute, hour, day of month, month and day of week. */
  cron: string;
  /** An IANA name. Default: UTC. */
  timezone?: string;
  /** The payload of every message, up to 16 KiB of JSON. */
  data: unknown;
  /** Default: an existing schedule keeps its state, and a new one runs. */
  paused?: boolean;
}

/** A `ScheduleConfig` that may have a `Queue` instead of a name. The queue's type and options then apply to `data`. */
interface TypedScheduleConfig<T> extends Omit<ScheduleConfig, 'queue'> {
  queue: string | TypedQueue<T>;
  data: NoInfer<T>;
}

export interface Schedule {
  name: string;
  queue: string;
  partition: string;
  cron: string;
  timezone: string;
  paused: boolean;
  /** The next three ticks; empty while paused. */
  nextTimes: Date[];
  /** Null before the first tick. `code` and `error` say why a tick was not pushed. */
  lastResult: { tick: Date; status: 'pushed' | 'retrying' | 'skipped'; code?: string; error?: string } | null;
  /** Only `get` returns it, and only if the key may read payloads. */
  data?: unknown;
}

function toSchedule({ nextTimes, lastResult, ...rest }: wire.Schedule): Schedule {
  return {
    ...rest,
    nextTimes: nextTimes.map((time) => new Date(time)),
    lastResult: lastResult && { ...lastResult, tick: new Date(lastResult.tick) },
  };
}

const pathOf = (name: string): string => `/schedules/${segment(name)}`;
const change = (name: string, action = '') => ({ path: pathOf(name) + action, writes: [resource('schedule', name)] });

/** Recurring schedules, which push a message at each tick of a cron expression. Changes need the scope `admin`. */
export class Schedules {
  /** @internal */
  constructor(private readonly transport: Transport) {}

  /** Creates or replaces a schedule. Repeating it neither skips nor repeats a tick, so call it at every start. */
  async put<T>(name: string, config: TypedScheduleConfig<T> & CallOptions): Promise<Schedule> {
    checkOptions(config, 'queue', 'partition', 'cron', 'timezone', 'data', 'paused', 'signal');
    const { partition, cron, timezone, paused, data, signal } = config;
    const { name: queue, payload } = target(config.queue);
    const fields = encode<Omit<wire.ScheduleConfig, 'payload'>>({ queue, partition, cron, timezone, paused });
    const body = `${fields.slice(0, -1)},"payload":${encodePayload(data, payload)}}`;
    return this.#send({ method: 'PUT', ...change(name), body, signal });
  }

  /** Returns a schedule with its payload, or null. */
  async get(name: string, options: CallOptions = {}): Promise<Schedule | null> {
    try {
      return await this.#send({ method: 'GET', path: pathOf(name), signal: signalOf(options) });
    } catch (error) {
      if (error instanceof QueengateError && error.code === 'not_found') return null;
      throw error;
    }
  }

  /** Iterates over the schedules, ordered by name. */
  async *list(options: CallOptions = {}): AsyncGenerator<Schedule, void> {
    const signal = signalOf(options);
    let after: string | undefined;
    do {
      const { body } = await this.transport.send<wire.SchedulePage>({
        method: 'GET',
        path: '/schedules',
        query: { after },
        signal,
      });
      yield* body.schedules.map(toSchedule);
      after = body.nextAfter ?? undefined;
    } while (after);
  }

  /** Stops the ticks until `resume`. */
  async pause(name: string, options: CallOptions = {}): Promise<Schedule> {
    return this.#send({ method: 'POST', ...change(name, '/pause'), signal: signalOf(options) });
  }

  /** Continues a paused schedule with its next tick. */
  async resume(name: string, options: CallOptions = {}): Promise<Schedule> {
    return this.#send({ method: 'POST', ...change(name, '/resume'), signal: signalOf(options) });
  }

  /**
   * Pushes the schedule's message now, even if it is paused, and returns its transaction id. The plan limits that like
   * any push. It is not retried after an unknown outcome.
   */
  async run(name: string, options: CallOptions = {}): Promise<string> {
    const call = { method: 'POST', ...change(name, '/run'), signal: signalOf(options) } as const;
    return (await this.transport.send<wire.ScheduleRun>(call)).body.transactionId;
  }

  /** Resolves to true if the schedule existed. */
  async delete(name: string, options: CallOptions = {}): Promise<boolean> {
    const signal = signalOf(options);
    const { body } = await this.transport.send<wire.ScheduleDeleted>({ method: 'DELETE', ...change(name), signal });
    return body.deleted;
  }

  async #send(call: Call<wire.Schedule>): Promise<Schedule> {
    return toSchedule((await this.transport.send({ ...call, repeatable: true })).body);
  }
}
