// The compiler checks this file, and nothing runs it. TestTypeScript also compiles it against the packed declarations.
import type { Handler, Message, Queengate, Queue, ScheduleConfig } from '../src/index.js';

interface Mail {
  template: 'receipt' | 'report';
}

export async function payloadsHaveTheTypeOfTheirQueue(qg: Queengate, untyped: ScheduleConfig): Promise<void> {
  const mail = qg.queue<Mail>('mail');
  const later = { delayMs: 1000 };
  await qg.transaction((tx) => {
    tx.push(mail, { template: 'receipt' });
    tx.schedule(mail, 'key', { template: 'report' }, later);
    tx.push('by name', { any: 'value' });
    tx.push(qg.queue('untyped'), null);
    tx.schedule('by name', 'key', 1, later);
    // @ts-expect-error a misspelled value
    tx.push(mail, { template: 'recipt' });
    // @ts-expect-error another type
    tx.push(mail, null);
    // @ts-expect-error a missing field
    tx.push(mail, {});
    // @ts-expect-error a misspelled value
    tx.schedule(mail, 'key', { template: 'recipt' }, later);
    // @ts-expect-error another type
    tx.schedule(mail, 'key', null, later);
  });

  await qg.schedules.put('daily', { queue: mail, cron: '@daily', data: { template: 'report' } });
  await qg.schedules.put('daily', untyped);
  // @ts-expect-error a misspelled value
  await qg.schedules.put('daily', { queue: mail, cron: '@daily', data: { template: 'recipt' } });
  // @ts-expect-error another type
  await qg.schedules.put('daily', { queue: mail, cron: '@daily', data: null });

  // @ts-expect-error another type
  await mail.push(null);
  // @ts-expect-error another type
  await mail.pushMany([{ data: null }]);
  // @ts-expect-error another type
  await mail.batcher().add(null);
  // @ts-expect-error another type
  await mail.timers.schedule('key', null, later);
}

export function aPlainObjectIsAMessage(handler: Handler<Mail>): Message {
  const message: Message<Mail> = {
    id: 'id',
    transactionId: 'id',
    queue: 'mail',
    partition: 'Default',
    offset: 0,
    headers: {},
    createdAt: new Date(),
    deliveryAttempt: 1,
    failures: 0,
    lastAttempt: false,
    jobCancelled: false,
    data: { template: 'receipt' },
    signal: new AbortController().signal,
    commit: () => Promise.resolve({ alreadyDone: false }),
  };
  handler(message);
  return message;
}

export const pushAny = <T>(qg: Queengate, queue: Queue<T>, data: T) => qg.transaction((tx) => tx.push(queue, data));
