// The overview's findings about queues and groups. Each leads to the page on which it can be fixed.
import { groupLabel, withDeadLetters, type BlockedPartition, type Group, type QueueSummary } from '../../api/queues';
import { ago, duration, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { href } from '../../lib/router';
import type { Finding } from '../../ui/findings';
import { groupHref, messageHref } from './delivery';

const shownPerKind = 3;

/** The first few findings of a kind, and one that counts the rest. */
function some<T>(rows: T[], finding: (row: T) => Finding, noun: string, page: string): Finding[] {
  const found = rows.slice(0, shownPerKind).map(finding);
  const more = rows.length - found.length;
  return more ? [...found, ['warn', plural(more, `more ${noun}`), href(page)]] : found;
}

/** A retry or two is normal. */
const persistent = (b: BlockedPartition) => b.deliveries >= 3 || b.lagSeconds >= 30;

/** As long as a group may be behind before it counts as lagging. */
const noConsumerAfterSeconds = 300;

const withoutConsumer = (queues: QueueSummary[]) =>
  queues
    .filter((q) => (q.noConsumerSeconds ?? 0) > noConsumerAfterSeconds)
    .sort((a, b) => b.messages.pending - a.messages.pending);

export function queueFindings(groups: Group[] = [], blocked: BlockedPartition[] = [], queues: QueueSummary[] = []) {
  const worstFirst = groups.toSorted((a, b) => b.lagSeconds - a.lagSeconds);
  return [
    ...some(
      worstFirst.filter((g) => g.stopped),
      (g) => [
        'bad',
        `${groupLabel(g.name)} stopped reading ${showName(g.queue)} ${ago(g.lastPollAt ?? '')}, with ${plural(g.lagMessages, 'message')} waiting`,
        href('queues/detail', { queue: g.queue }),
      ],
      'stopped group',
      'groups',
    ),
    ...some(
      worstFirst.filter((g) => g.pausedAt),
      (g) => [
        'warn',
        `${groupLabel(g.name)} is paused on ${showName(g.queue)}, with ${plural(g.lagMessages, 'message')} waiting`,
        groupHref(g.name, g.queue),
      ],
      'paused group',
      'groups',
    ),
    ...blocked
      .filter(persistent)
      .slice(0, shownPerKind)
      .map((b): Finding => [
        'bad',
        `A message blocks ${groupLabel(b.consumerGroup)} on ${showName(b.queue)}, partition ${showName(b.partition)}, after ${plural(b.deliveries, 'attempt')}`,
        messageHref(b),
      ]),
    ...some(
      worstFirst.filter((g) => g.state === 'Lagging' && !g.stopped),
      (g) => [
        'warn',
        `${groupLabel(g.name)} is ${duration(g.lagSeconds)} behind on ${showName(g.queue)}`,
        groupHref(g.name, g.queue),
      ],
      'lagging group',
      'groups',
    ),
    ...some(
      withoutConsumer(queues),
      (q) => [
        'warn',
        `${showName(q.name)} has no consumer group, with ${plural(q.messages.pending, 'message')} waiting for up to ${duration(Math.floor((q.noConsumerSeconds ?? 0) / 60) * 60)}`,
        href('queues/detail', { queue: q.name }),
      ],
      'unread queue',
      'queues',
    ),
    ...some(
      withDeadLetters(queues),
      (q) => [
        'warn',
        `${plural(q.messages.deadLetter, 'dead letter')} to review in ${showName(q.name)}`,
        href('dead-letters', { queue: q.name }),
      ],
      'affected queue',
      'dead-letters',
    ),
  ];
}
