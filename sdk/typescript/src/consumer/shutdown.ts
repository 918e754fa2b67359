import { type CancelTimer, startTimer } from '../clock.js';
import { integer, MAX_DELAY_MS } from '../errors.js';

/** From a stop to the abort of open polls. A response that is on its way has leases, which must be released. */
const ABORT_AFTER_MS = 1000;
/** With `FINAL_ACK_MS`, it stays below the 30 seconds after which Kubernetes kills a process. */
const STOP_TIMEOUT_MS = 20_000;
/** How long the last acks may take after the stop timeout. */
const FINAL_ACK_MS = 5000;

/** The four stages in which a consumer stops. Each is a signal. */
export class Shutdown {
  /** Nothing new starts. */
  readonly stopping: AbortSignal;
  readonly abortingPolls: AbortSignal;
  readonly cancellingHandlers: AbortSignal;
  readonly abandoningAcks: AbortSignal;
  readonly #stop = new AbortController();
  readonly #abandon = new AbortController();
  readonly #timers: CancelTimer[] = [];
  readonly #background = new Set<Promise<unknown>>();

  constructor(stopTimeoutMs: number | undefined) {
    const timeoutMs = integer('stopTimeoutMs', stopTimeoutMs ?? STOP_TIMEOUT_MS, 0, MAX_DELAY_MS);
    this.stopping = this.#stop.signal;
    this.abortingPolls = this.#stage(Math.min(ABORT_AFTER_MS, timeoutMs));
    this.cancellingHandlers = this.#stage(timeoutMs);
    this.abandoningAcks = this.#stage(timeoutMs + FINAL_ACK_MS, this.#abandon);
  }

  begin(): void {
    this.#stop.abort();
  }

  hasBegun(): boolean {
    return this.stopping.aborted;
  }

  /** Makes `idle` wait for a request that no worker waits for. It must not reject. */
  waitFor(request: Promise<unknown>): void {
    this.#background.add(request);
    void request.then(() => this.#background.delete(request));
  }

  async idle(): Promise<void> {
    while (this.#background.size > 0) await Promise.all(this.#background);
  }

  /** Skips the stages that have not been reached, and aborts the acks that no worker has waited for. */
  end(): void {
    for (const cancel of this.#timers) cancel();
    this.#abandon.abort();
  }

  #stage(afterMs: number, stage = new AbortController()): AbortSignal {
    this.stopping.addEventListener('abort', () => this.#timers.push(startTimer(() => stage.abort(), afterMs)));
    return stage.signal;
  }
}
