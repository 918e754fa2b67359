// What needs attention in a cluster. Findings about queues and groups come from ../queues/findings.
import type { EffectiveLimits } from '../../api/control';
import { limitOf, nearlyFull, refusedRecently, usedShare } from '../../api/limits';
import { pausesOf, useMaintenance, type Maintenance } from '../../api/maintenance';
import { live, useQuery, type Query } from '../../api/query';
import type { QueueSummary } from '../../api/queues';
import { useFailingSchedules } from '../../api/schedules';
import { standalone } from '../../api/session';
import { plural, sentence } from '../../lib/format';
import { href } from '../../lib/router';
import { Findings, type Finding } from '../../ui/findings';
import { useBlocked } from '../queues/delivery';
import { queueFindings, scheduleFindings } from '../queues/findings';
import { useGroups } from '../queues/groups';
import { explainBlock, remedies } from './limits';

function* cellFindings(maintenance?: Maintenance): Generator<Finding> {
  if (maintenance?.problem) yield ['bad', sentence(maintenance.problem), href('queues')];
  for (const { label, effect } of pausesOf(maintenance))
    yield ['bad', `${label} by an operator. ${effect}`, href('queues')];
}

function* limitFindings(limits?: EffectiveLimits): Generator<Finding> {
  for (const reason of limits?.block_reasons ?? []) yield ['bad', explainBlock(reason), href('limits')];
  for (const level of limits?.levels ?? []) {
    const { label } = limitOf(level);
    const share = usedShare(level) ?? 0;
    const remedy = remedies[level.name];
    if (refusedRecently(level))
      yield ['bad', `${label} limit: ${plural(level.refused, 'request')} refused`, href('limits')];
    else if (share >= nearlyFull && level.mode !== 'off')
      yield ['warn', `${label} limit: ${Math.floor(share * 100)}% used${remedy ? `. ${remedy}` : ''}`, href('limits')];
  }
}

export function Attention({ queues }: { queues: Query<{ queues: QueueSummary[] }> }) {
  const limits = useQuery<EffectiveLimits>(standalone ? null : '/api/console/limits', live);
  const groups = useGroups();
  const anyBlocked = !!groups.data?.some((g) => g.blockedPartitions);
  const blocked = useBlocked(anyBlocked);
  const maintenance = useMaintenance();
  const schedules = useFailingSchedules();
  return (
    <Findings
      sources={[
        queues,
        groups,
        maintenance,
        ...(anyBlocked ? [blocked] : []),
        ...(standalone ? [] : [limits, schedules]),
      ]}
      found={[
        ...cellFindings(maintenance.data),
        ...limitFindings(limits.data),
        ...queueFindings(groups.data, blocked.data?.partitions, queues.data?.queues),
        ...scheduleFindings(schedules.data),
      ]}
      allClear="No failing jobs, refused requests, stopped or lagging groups, unread queues, or dead letters."
    />
  );
}
