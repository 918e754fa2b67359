// The times of prefetching, which the conformance scenarios cannot check. Fake timers move the SDK's clock forward.
import assert from 'node:assert/strict';
import { it, type TestContext } from 'node:test';
import { startTimer } from '../src/clock.js';
import { PrefetchEstimate } from '../src/consumer/prefetch-estimate.js';
import { PrefetchBuffer } from '../src/consumer/prefetch.js';
import type { Lease } from '../src/lease.js';

const job = (deliveryAttempt = 1, failures = 0) => ({ messages: [{ deliveryAttempt, failures }] }) as Lease;

function pass(t: TestContext, ms: number): void {
  startTimer(() => undefined, ms);
  t.mock.timers.tick(ms);
}

/** Returns the estimate of four workers whose jobs take no time. */
function busyEstimate(): PrefetchEstimate {
  const estimate = new PrefetchEstimate(4);
  for (let i = 0; i < 1000; i++) {
    estimate.noteResponse(true, 20);
    estimate.observe(job())();
  }
  return estimate;
}

await it('prefetches three jobs per worker at most, and none beside a job whose lease has expired', () => {
  const estimate = busyEstimate();
  estimate.observe(job(3, 2));
  assert.equal(estimate.wanted(), 12);
  const end = estimate.observe(job(2));
  assert.equal(estimate.wanted(), 0);
  end();
  estimate.noteResponse(false, 20);
  assert.equal(estimate.wanted(), 0);
});

await it('prefetches no slow jobs', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const estimate = new PrefetchEstimate(64);
  estimate.noteResponse(true, 1000);
  const ends = Array.from({ length: 64 }, () => estimate.observe(job()));
  pass(t, 101);
  for (const end of ends) end();
  assert.equal(estimate.wanted(), 0);
});

await it('returns a job after 250 ms, and dismisses the workers of a silent request', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const returned: Lease[] = [];
  const start = () => new PrefetchBuffer(busyEstimate(), (jobs) => returned.push(...jobs));
  const [full, silent] = [start(), start()];
  const [request, late] = [full.ask(1), silent.ask(1)];
  assert.ok(request && late);
  full.receive(request, [job()]);
  const waiting = silent.reserve();
  assert.ok(waiting);
  assert.equal(silent.reserve(), undefined);
  for (let ms = 0; ms < 300; ms += 25) pass(t, 25);
  assert.equal(returned.length, 1);
  assert.equal(await waiting, undefined);
  silent.receive(late, [job()]);
  assert.equal(returned.length, 2);
  assert.equal(full.ask(1), undefined);
});
