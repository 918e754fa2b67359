import { encode } from './codec.js';
import { checkOptions } from './options.js';
import { seconds } from './time.js';
import type { CallOptions, Transport } from './transport.js';
import type * as wire from './wire.js';
import { resource } from './write-order.js';

export interface LockOptions extends CallOptions {
  /** The lock expires after this time unless it is renewed. Rounded up to seconds. */
  ttlMs: number;
  /** Callers with the same owner share the lock. Default: a random UUID. */
  owner?: string;
  /** How many owners may hold it at once. All callers must use the same limit. Default: 1. */
  limit?: number;
}

function send(transport: Transport, operation: wire.LockOperation, options?: CallOptions): Promise<wire.LockResult> {
  const slots = operation.op === 'renew' ? 'lease' : 'general';
  // The server recognises a repeated acquire or renew by its owner.
  return transport.operate('/locks', encode(operation), operation.op !== 'release', { ...options, slots });
}

/** A held lock. It can expire while its holder is stalled, so protect writes with `Transaction.guard` or `token`. */
export class Lock {
  #held: wire.LockResult;
  /** A release waits for these, because they change the token. They do not wait for each other, since one may hang. */
  readonly #renewals = new Set<string>();

  private constructor(
    private readonly transport: Transport,
    readonly name: string,
    readonly owner: string,
    private readonly ttlSeconds: number,
    held: wire.LockResult,
  ) {
    this.#held = held;
  }

  /** @internal */
  static async acquire(transport: Transport, name: string, options: LockOptions): Promise<Lock | null> {
    checkOptions(options, 'ttlMs', 'owner', 'limit', 'signal');
    const { owner = crypto.randomUUID(), limit } = options;
    const ttlSeconds = seconds('ttlMs', options.ttlMs);
    const result = await send(transport, { op: 'acquire', name, owner, ttlSeconds, limit }, options);
    return result.reason ? null : new Lock(transport, name, owner, ttlSeconds, result);
  }

  /** The fencing token. It rises with every new holder and every renewal. */
  get token(): number {
    return this.#held.token;
  }

  /** @internal */
  get guard(): wire.KVOperation {
    return this.#held.guard;
  }

  /** Restarts the lock's time. Resolves to false if the lock is lost. */
  async renew(options?: CallOptions): Promise<boolean> {
    checkOptions(options, 'signal');
    const { name, owner, ttlSeconds, token } = this;
    const operation = { op: 'renew', name, owner, ttlSeconds, token, slot: this.#held.slot } as const;
    const renewal = resource('renewal', crypto.randomUUID());
    this.#renewals.add(renewal);
    return this.transport.inOrder({ writes: [renewal] }, async () => {
      const result = await send(this.transport, operation, options).finally(() => this.#renewals.delete(renewal));
      if (!result.reason) this.#held = result;
      return !result.reason;
    });
  }

  /** Resolves to false if the lock was already lost. */
  async release(options?: CallOptions): Promise<boolean> {
    checkOptions(options, 'signal');
    return this.transport.inOrder({ writes: [...this.#renewals], signal: options?.signal }, async () => {
      const { name, token } = this;
      return !(await send(this.transport, { op: 'release', name, token, slot: this.#held.slot }, options)).reason;
    });
  }
}
