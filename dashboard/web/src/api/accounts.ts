// The parts of the types in wire/login*.go that the dashboard reads.

export interface LoginOptions {
  sso: boolean;
  sso_name: string;
  mail: boolean;
  min_password_length: number;
  sign_up?: boolean;
  support_url?: string;
  terms_url?: string;
  /** Whether the operator has a payment page. */
  payment?: boolean;
  /** Whether organizations can have identity providers of their own. */
  tenant_sso?: boolean;
}

export interface MeCluster {
  id: string;
  slug: string;
  roles: string[];
  tenant_slug: string;
  status: string;
  status_reason?: string;
  delete_at?: string;
}

export interface Account {
  email: string;
  name: string;
  totp_enabled: boolean;
}

export interface Me extends Account {
  user_id: string;
  is_operator: boolean;
  /** Whether there are costs or self-service plans that the user may see. */
  billing?: boolean;
  owner?: boolean;
  /** Whether the user is an admin of all the organization's clusters. */
  tenant_admin?: boolean;
  /** Whether the tenant must visit the payment page before it has a priced plan. */
  payment_missing?: boolean;
  tenant_slug: string | null;
  tenant_delete_at?: string;
  has_local_password: boolean;
  tenant_requires_totp?: boolean;
  service_requires_totp?: boolean;
  /** Whether this session can change the second factor without a code. */
  recovery_login?: boolean;
  /** Whether the user has no access until TOTP is on. */
  totp_setup_required?: boolean;
  totp_removed_at?: string;
  /** Set if the organization has its own identity provider. */
  sso_login_url?: string;
  sso_linked?: boolean;
  /** Whether this session came through that provider. */
  sso_session?: boolean;
  /** Whether the organization requires that provider. Owners with a second factor are exempt. */
  sso_required?: boolean;
  /** Whether no other owner could log in if that provider failed. */
  last_recovery_owner?: boolean;
  recovery_codes_left: number;
  clusters: MeCluster[];
  more_clusters: boolean;
  acting_cluster?: MeCluster;
}

export interface User extends Account {
  id: string;
  tenant_slug: string | null;
  is_operator: boolean;
  sso_linked: boolean;
  last_login_at: string | null;
  roles: { cluster_slug: string; role: string }[];
  link?: Link;
}

export interface Invite {
  id: string;
  email: string;
  role: string;
  expires_at: string;
  link?: Link;
}

export interface Link {
  url?: string;
  mail_error?: string;
  expires_at: string;
}

export interface LinkInfo {
  kind: 'invite' | 'reset';
  email: string;
  has_account?: boolean;
  changes_tenant?: boolean;
  needs_new_password?: boolean;
  tenant_sso?: boolean;
  sso_required?: boolean;
  tenant_name?: string;
  issued_by?: string;
  cluster_slug?: string;
  role?: string;
}

export interface LoginSession {
  id: string;
  method: string;
  address: string;
  user_agent: string;
  created_at: string;
  expires_at: string;
  current: boolean;
}
