// The same controls manage a tenant in the console API and, on an operator's pages, in the admin API.
import type { Account, Invite } from '../../api/accounts';
import { admin, type ApiKey } from '../../api/control';
import { FormDialog } from '../../ui/dialog';
import { FreshLoginDialog } from './fresh';

/** A user of an organization or, without `user_id`, an invited address. */
export interface Person extends Account {
  user_id?: string;
  /** They have left the organization, which knows only their keys. */
  left?: boolean;
  owner: boolean;
  owner_since?: string;
  billing?: boolean;
  sso_linked: boolean;
  last_login_at: string | null;
  clusters: PersonCluster[];
  /** The enabled token issuers that they created or changed. */
  issuers?: { name: string; active: boolean }[];
}

export interface PersonCluster {
  slug: string;
  roles: string[];
  invite?: Invite;
  key_count: number;
  keys?: ApiKey[];
  /** The enabled webhooks that they created or changed. */
  webhooks?: { id: string; url: string }[];
}

/** The routes of a tenant and its clusters, and the dialog for sensitive changes. */
export const tenantApi = (slug: string, operating = false) => ({
  slug,
  operating,
  url: operating ? admin`/tenants/${slug}` : '/api/console',
  clusterUrl: (cluster: string) => (operating ? admin`/clusters/${cluster}` : '/api/console'),
  frame: operating ? FormDialog : FreshLoginDialog,
});

export type TenantApi = ReturnType<typeof tenantApi>;

export interface PersonProps {
  tenant: TenantApi;
  person: Person;
}

/** What a confirmation says about a change to one person. Only changes beyond one cluster are sensitive. */
export const aboutPerson = ({ tenant, person }: PersonProps, cluster?: string) => ({
  scope: 'organization' as const,
  target: { Organization: tenant.slug, Cluster: cluster, Person: person.email },
  count: '1 person',
  frame: cluster ? FormDialog : tenant.frame,
});
