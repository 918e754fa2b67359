import { route } from '../lib/router';
import { Store } from '../lib/store';
import type { Me, MeCluster } from './accounts';

/** True when a broker without authentication serves the dashboard: there are no logins and no clusters. */
export const standalone = document.documentElement.dataset.server === 'broker';

type Session =
  | { state: 'unknown' | 'out' | 'expired'; me?: undefined }
  | {
      state: 'in';
      me: Me;
      /** The cluster that `me` was loaded for. An operator's list of clusters can be incomplete. */
      cluster?: string;
    };

export const session = new Store<Session>({ state: 'unknown' });

/** The cluster named in the address, if the user has a role on it. */
export function currentCluster(): MeCluster | undefined {
  const { me } = session.get();
  return me && [me.acting_cluster, ...me.clusters].find((c) => c && c.slug === route.get().params.cluster);
}

/** Whether the current cluster is closed to the user, who can then only read its billing. */
export const isClosed = () =>
  !session.get().me?.is_operator && ['suspended', 'deleting'].includes(currentCluster()?.status ?? '');

/** Whether the user's tenant has lost its last cluster, and billing is all that is left to see. */
export function hasOnlyBilling() {
  const { me } = session.get();
  return !!me?.billing && !me.is_operator && !me.clusters.length;
}

export const onOperatorPage = () => route.get().page.split('/')[0] === 'admin';

export type Role = 'admin' | 'producer' | 'consumer';

/** Decides which controls are shown. The servers enforce the rights. */
export function can(role: Role): boolean {
  return standalone || !!currentCluster()?.roles.some((r) => r === role || r === 'admin');
}
