import type { EffectiveLimits } from './control';
import { useQuery } from './query';
import { standalone } from './session';

/** What the cluster's plan says about retention. All periods are in seconds. */
export interface RetentionRules {
  /** The longest retention that a queue may have. */
  ceiling?: number;
  /** The ceiling, unless the plan allows queues without a retention. */
  required?: number;
  /** Such a queue is refused. Otherwise it gets the ceiling. */
  refuses: boolean;
  /** The completed retention to propose: the plan's default or an hour, within the ceiling. */
  proposed: number;
}

const hour = 3600;

function retentionRules(effective?: EffectiveLimits): RetentionRules {
  const level = effective?.levels.find((l) => l.name === 'retention' && l.mode === 'enforce');
  const ceiling = level?.limit ?? undefined;
  const required = ceiling && effective?.unbounded_retention !== 'allow' ? ceiling : undefined;
  const preferred = effective?.limits.default_completed_retention_seconds ?? 0;
  return {
    ceiling,
    required,
    refuses: !!required && effective?.unbounded_retention === 'refuse',
    proposed: Math.min(preferred || hour, ceiling ?? Infinity),
  };
}

/** Until they are loaded, or if they cannot be, the rules are those of a plan without a ceiling. The server still checks. */
export function useRetentionRules() {
  const { data, error } = useQuery<EffectiveLimits>(standalone ? null : '/api/console/limits');
  return { ...retentionRules(data), loading: !standalone && !data && !error };
}
