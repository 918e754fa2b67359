import { RateLimitError } from '../errors.js';
import { isTemporary, NoRetry } from '../retry.js';
import { onAbort, sleep } from '../time.js';
import type { Transport } from '../transport.js';
import type * as wire from '../wire.js';

/** The server's limit. */
const MAX_IDS = 256;
/** An id is sent a second time, because a crashed broker's claim may commit late. */
const AGAIN_AFTER_MS = 2000;
/** An average, so that consumers which fail together do not retry together. */
const RETRY_PAUSE_MS = 1000;
/** Ends the retries after about ten minutes. */
const MAX_FAILURES = 600;
const CLOSE_MS = 2000;

/** Releases the leases of a consumer's pops whose responses were lost. It logs nothing: without it, they merely expire. */
export class LostPops {
  /** True once the server has confirmed the first release. */
  readonly #pending = new Map<string, boolean>();
  readonly #closing = new AbortController();
  readonly #closed = new AbortController();
  #running: Promise<void> | undefined;
  #failures = 0;

  constructor(
    private readonly transport: Transport,
    private readonly source: Omit<wire.LostPops, 'popIds'>,
  ) {}

  /**
   * Takes the id of an attempt that has ended, and whose response will never be used. In a long outage it keeps the first
   * ids, because the later attempts have reached no broker.
   */
  readonly add = (popId: string): void => {
    if (this.#closing.signal.aborted || this.#pending.size >= MAX_IDS) return;
    this.#pending.set(popId, false);
    this.#running ??= this.#run();
  };

  /** Makes one more attempt if a pop has not been released yet. `signal` ends the short wait for it. */
  async close(signal: AbortSignal): Promise<void> {
    this.#closing.abort();
    const running = this.#running;
    if (!running) return;
    const unsubscribe = onAbort(signal, () => this.#closed.abort());
    await Promise.race([running, sleep(CLOSE_MS, this.#closed.signal)]);
    this.#closed.abort();
    unsubscribe();
  }

  async #run(): Promise<void> {
    const { signal } = this.#closing;
    while (this.#pending.size > 0 && !signal.aborted) {
      const pauseMs = await this.#release();
      if (this.#pending.size > 0) await sleep(pauseMs, signal);
    }
    if ([...this.#pending.values()].includes(false)) await this.#release();
    this.#running = undefined;
  }

  /** Sends one request, and returns the pause before the next. */
  async #release(): Promise<number> {
    const popIds = [...this.#pending.keys()];
    const body = JSON.stringify({ ...this.source, popIds } satisfies wire.LostPops);
    const options = { repeatable: true, retry: new NoRetry(), signal: this.#closed.signal };
    let refused = false;
    try {
      await this.transport.send({ method: 'POST', path: '/lost-pops/release', body, ...options });
    } catch (error) {
      if (isTemporary(error) && this.#failures++ < MAX_FAILURES) {
        const pauseMs = RETRY_PAUSE_MS * (0.5 + Math.random());
        return Math.max(pauseMs, error instanceof RateLimitError ? (error.retryAfterMs ?? 0) : 0);
      }
      refused = true;
    }
    this.#failures = 0;
    for (const id of popIds) {
      if (refused || this.#pending.get(id)) this.#pending.delete(id);
      else this.#pending.set(id, true);
    }
    return AGAIN_AFTER_MS;
  }
}
