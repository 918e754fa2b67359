// The SDK's clock and timers. A test runner's fake timers can move them forward but cannot stop them: requests take real
// time, and a test that awaits a call has no chance to advance its clock.

export type CancelTimer = () => void;

const globals = globalThis as { process?: Partial<NodeJS.Process>; setImmediate?: typeof setImmediate };

/** The fakes of Sinon, on which Jest builds, have a `clock`. Those of node:test have another name. */
function isFake(timer: { name: string }, name: string): boolean {
  return 'clock' in timer || timer.name !== name;
}

const realTimers = isFake(setTimeout, 'setTimeout') ? undefined : { set: setTimeout, clear: clearTimeout };
const uptime = 'clock' in performance ? globals.process?.uptime : undefined;
const realNow = uptime ? () => uptime() * 1000 : performance.now.bind(performance);
/** How far fake timers have moved the clock ahead of real time. */
let skippedMs = 0;

/** Returns monotonic milliseconds. */
export function now(): number {
  return realNow() + skippedMs;
}

/** Calls back once after `ms` of real or fake time, whichever passes first. */
export function startTimer(callback: () => void, ms: number): CancelTimer {
  const delayMs = Math.min(Math.max(Math.ceil(ms), 0), 2 ** 31 - 1);
  if (setTimeout !== realTimers?.set && isFake(setTimeout, 'setTimeout')) return startBothTimers(callback, delayMs);
  const clear = clearTimeout; // the global may be a fake by the time of the cancellation
  const timer = setTimeout(callback, delayMs);
  return () => clear(timer);
}

function startBothTimers(callback: () => void, ms: number): CancelTimer {
  const dueAt = now() + ms;
  const clearFake = clearTimeout;
  let pending = true;
  const cancel = () => {
    // Clearing a fake timer that has fired or been uninstalled can make node:test drop another one.
    if (pending && clearTimeout === clearFake) clearFake(fake);
    pending = false;
    cancelReal();
  };
  const fake = setTimeout(() => {
    if (!pending) return;
    pending = false;
    cancelReal();
    skippedMs += Math.max(dueAt - now(), 0);
    callback();
  }, ms);
  const cancelReal = startRealTimer(() => {
    cancel();
    callback();
  }, ms);
  return cancel;
}

function startRealTimer(callback: () => void, ms: number): CancelTimer {
  if (realTimers) {
    const { set, clear } = realTimers;
    const timer = set(callback, ms);
    return () => clear(timer);
  }
  // The SDK was loaded under fake timers. They replace the exports of Node's modules too, but not this prototype.
  const scheduler = globals.process?.getBuiltinModule?.('node:timers/promises').scheduler;
  const prototype = Object.getPrototypeOf(scheduler ?? {}) as Partial<NonNullable<typeof scheduler>>;
  const controller = new AbortController();
  prototype.wait?.call(scheduler, ms, { signal: controller.signal }).then(
    () => {
      if (!controller.signal.aborted) callback();
    },
    () => undefined,
  );
  return () => controller.abort();
}

/**
 * By default Sinon also holds back `process.nextTick` and `queueMicrotask`, which stops Node's sockets and `fetch`. This
 * runs their callbacks until a request has ended. It does not advance the fake time.
 */
export function runFakeTicksDuring(request: Promise<unknown>): void {
  type Fake = { clock?: { runMicrotasks?(): void } } | undefined;
  const clock = (globals.process?.nextTick as Fake)?.clock ?? (queueMicrotask as Fake)?.clock;
  if (!clock) return;
  const run = () => {
    cancel = startRealTimer(run, 1);
    clock.runMicrotasks?.();
  };
  let cancel = startRealTimer(run, 1);
  void Promise.allSettled([request]).then(() => cancel());
}

/** Calls back after the events of this turn of the event loop, or in a microtask without a real `setImmediate`. */
export function afterTurn(callback: () => void): void {
  const immediate = globals.setImmediate;
  if (immediate && !isFake(immediate, 'setImmediate')) immediate(callback);
  else void Promise.resolve().then(callback);
}
