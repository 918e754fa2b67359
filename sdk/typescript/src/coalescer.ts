import { afterTurn, type CancelTimer, startTimer } from './clock.js';

/** How long a request that is under way holds back the next. A distant or stalled one delays others no longer. */
const HOLD_MS = 5;
/** How long calls are sent alone after a shared request was refused as too large. */
export const ALONE_AFTER_REFUSAL_MS = 10_000;

/**
 * Groups concurrent calls into requests. A call is sent in this turn of the event loop, unless a request younger than
 * `HOLD_MS` is under way. The calls that arrive meanwhile share the next request.
 */
export class Coalescer<Call> {
  readonly #waiting: Call[] = [];
  #holding = false;

  /**
   * `send` gives each call its result, and must not reject. With `spacingMs`, a request holds later calls for so long,
   * however soon it ends.
   */
  constructor(
    public maxCalls: number,
    private readonly send: (calls: Call[]) => Promise<void>,
    private readonly spacingMs?: number,
  ) {}

  add(call: Call): void {
    if (this.#waiting.push(call) >= this.maxCalls) void this.send(this.#waiting.splice(0));
    else this.#schedule();
  }

  /** Takes a call back. Returns false if it has been sent. */
  remove(call: Call): boolean {
    const index = this.#waiting.indexOf(call);
    if (index >= 0) this.#waiting.splice(index, 1);
    return index >= 0;
  }

  #schedule(): void {
    if (this.#holding || this.#waiting.length === 0) return;
    this.#holding = true;
    afterTurn(() => void this.#flush());
  }

  async #flush(): Promise<void> {
    if (this.#waiting.length > 0) {
      let cancelTimer: CancelTimer | undefined;
      await new Promise<void>((release) => {
        cancelTimer = startTimer(release, this.spacingMs ?? HOLD_MS);
        void this.send(this.#waiting.splice(0)).then(this.spacingMs ? undefined : release);
      });
      cancelTimer?.();
    }
    this.#holding = false;
    this.#schedule();
  }
}
