// Finds the features that a cluster uses, so that the navigation can leave out the others.
import { useLayoutEffect } from 'preact/hooks';
import { listAll } from '../api/control';
import { useQuery } from '../api/query';
import { standalone } from '../api/session';
import { Store } from '../lib/store';

interface MonthlyUsage {
  op: string;
  requests: number;
}

export const featureUsage = new Store<MonthlyUsage[]>([]);

/** A standalone broker records no usage, so it lists every page. */
export const unused = (feature: 'streams' | 'ephemeral' | 'traces') => () =>
  !standalone && !featureUsage.get().some((row) => row.op === feature && row.requests > 0);

/**
 * Loads twelve months of the selected cluster's usage, without polling. That is one free request which reaches no
 * broker, whereas asking each feature would scan all trace names.
 */
export function FeatureUsageLoader() {
  const { data } = useQuery('/api/console/usage?group=month&by=op', undefined, listAll<MonthlyUsage>);
  useLayoutEffect(() => {
    featureUsage.set(data ?? []);
    return () => featureUsage.set([]);
  }, [data]);
  return null;
}
