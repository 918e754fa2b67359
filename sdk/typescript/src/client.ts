import type { PayloadOptions } from './codec.js';
import { KV } from './kv.js';
import { Lock, type LockOptions } from './lock.js';
import { checkOptions } from './options.js';
import { Queue } from './queue.js';
import { Schedules } from './schedules.js';
import { SharedPushes } from './shared-pushes.js';
import { type BuildTransaction, Transaction, type TransactionResult } from './transaction.js';
import { type CallOptions, type ClientOptions, Transport } from './transport.js';

/** A client of one cluster. It needs no closing, and a program needs only one. */
export class Queengate {
  readonly #transport: Transport;
  readonly #pushes: SharedPushes;
  readonly schedules: Schedules;

  constructor(options: ClientOptions) {
    this.#transport = new Transport(options);
    this.#pushes = new SharedPushes(this.#transport);
    this.schedules = new Schedules(this.#transport);
  }

  queue<T = unknown>(name: string, options: PayloadOptions<T> = {}): Queue<T> {
    checkOptions(options, 'codec', 'parse');
    return new Queue(this.#transport, this.#pushes, name, options);
  }

  kv<T = unknown>(namespace: string): KV<T> {
    return new KV(this.#transport, namespace);
  }

  /** Takes a lock without waiting. Resolves to null if others hold it. */
  lock(name: string, options: LockOptions): Promise<Lock | null> {
    return Lock.acquire(this.#transport, name, options);
  }

  /** Commits the operations that `build` adds, all or none. To include an ack, use the message's `commit`. */
  async transaction(build: BuildTransaction, options: CallOptions = {}): Promise<TransactionResult> {
    checkOptions(options, 'signal');
    const transaction = new Transaction(this.#transport.tracer());
    const built = build(transaction);
    // A needless await would let the next call to the same id overtake this one.
    if (built !== undefined && built !== transaction) await Promise.resolve(built);
    return transaction.commit(this.#transport, options);
  }
}
