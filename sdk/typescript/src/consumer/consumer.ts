import type { PayloadOptions } from '../codec.js';
import { DEFAULT_BATCH } from '../pop.js';
import { onAbort } from '../time.js';
import { BacklogWatch } from './backlog.js';
import type { Context } from './context.js';
import { type Handler, HandlerRunner } from './handler.js';
import { Polls } from './polls.js';
import { PrefetchEstimate } from './prefetch-estimate.js';
import { PrefetchBuffer } from './prefetch.js';
import { Returns } from './returns.js';
import { SharedAcks } from './shared-acks.js';
import { Worker } from './worker.js';

/** Runs `concurrency` workers until the application stops them, or a poll gets an error that no retry cures. */
export async function consume<T>(context: Context, payload: PayloadOptions<T>, handler: Handler<T>): Promise<void> {
  const { transport, queue, options, concurrency, shutdown } = context;
  const { group, batch = DEFAULT_BATCH } = options;
  const polls = new Polls(context, Boolean(payload.codec));
  const returns = new Returns(context, polls);
  const buffer = new PrefetchBuffer(new PrefetchEstimate(concurrency), (jobs) => returns.add(jobs));
  const acks = new SharedAcks(context, polls, buffer);
  const backlog = new BacklogWatch(transport, queue, { group, batch, concurrency });
  const parts = { payload, polls, acks, buffer, backlog };

  onAbort(shutdown.stopping, () => buffer.clear());
  const unsubscribe = onAbort(options.signal, () => shutdown.begin());
  void backlog.run(shutdown.stopping);
  // A worker may be waiting for a handler's commit that has its own signal, which the consumer cannot abort.
  const abandoned = new Promise<void>((resolve) => onAbort(shutdown.abandoningAcks, resolve));
  const workers = Array.from({ length: concurrency }, () => {
    const worker = new Worker(context, parts, new HandlerRunner(context, handler));
    return Promise.race([worker.run(), abandoned]).finally(() => shutdown.begin());
  });
  const results = await Promise.allSettled(workers);
  await Promise.race([shutdown.idle(), abandoned]);
  await context.lostPops.close(shutdown.abandoningAcks);
  unsubscribe();
  shutdown.end();
  for (const result of results) if (result.status === 'rejected') throw result.reason;
}
