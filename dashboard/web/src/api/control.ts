// The parts of the types in wire/control*.go that the dashboard reads.
import { withQuery } from '../lib/router';
import { api } from './client';
import { path } from './http';
import type { Level } from './limits';

/** Like `path`, under the admin API. */
export const admin = (text: TemplateStringsArray, ...names: string[]) => '/api/admin/v1' + path(text, ...names);

export interface List<T> {
  items: T[];
  next?: string;
}

/** Reads every page of a short list, such as the plans. */
export async function listAll<T>(url: string, signal?: AbortSignal): Promise<T[]> {
  const items: T[] = [];
  let after: string | undefined;
  do {
    const page: List<T> = await api.get(withQuery(url, { limit: 1000, after }), signal);
    items.push(...page.items);
    after = page.next;
  } while (after);
  return items;
}

/** Null is unlimited. In overrides, an absent limit follows the plan. */
export type Limits = Partial<Record<string, number | null>>;
export type Modes = Partial<Record<string, string>>;

export interface Policies {
  modes: Modes;
  unbounded_retention: string;
  monthly_basis: string;
}

/** Amounts of money are decimal strings. They are never converted to numbers, which would round them. */
export interface Price {
  currency: string;
  monthly_fee?: string;
  included_messages?: number;
  per_million_messages?: string;
  included_bytes?: number;
  per_gib_month?: string;
}

export interface Plan extends Policies {
  price?: Price;
  self_service?: boolean;
  code: string;
  name: string;
  cell_class: string;
  active: boolean;
  limits: Limits;
  features: Record<string, boolean>;
  clusters: number;
}

export interface Tenant {
  external_id?: string;
  id: string;
  slug: string;
  name: string;
  status: string;
  status_reason?: string;
  delete_at?: string;
  max_clusters?: number;
  first_admin_owns?: boolean;
  time_zone: string;
  clusters: number;
  created_at: string;
}

export interface Cluster extends Policies {
  id: string;
  slug: string;
  tenant: string;
  plan: string;
  cell: string;
  status: string;
  tenant_status: string;
  status_reason?: string;
  delete_at?: string;
  overrides: Limits;
  spread: number;
  /** Only in the response that creates it. */
  warning?: string;
  created_at: string;
}

export interface EffectiveLimits {
  cluster: string;
  plan: string;
  status: string;
  limits: Limits;
  plan_limits: Limits;
  overrides: Limits;
  features: Partial<Record<string, boolean>>;
  unbounded_retention: string;
  levels: Level[];
  block_reasons: string[];
  partial: boolean;
  delayed_refusals: number;
  last_delayed_at: string | null;
}

export interface Key {
  id: string;
  key?: string;
  public_id: string;
  name: string;
  status: string;
  scopes: string[];
  expires_at: string | null;
}

/** The names that a key or rule may use. Each is a name, or a prefix followed by "*". */
export type Restriction = Partial<Record<'produce' | 'consume' | 'kv', string[]>>;

export interface KeyCreator {
  kind: 'user' | 'api_key' | 'operator';
  key_name?: string;
  user_id?: string;
  email?: string;
  former_member?: boolean;
  lost_right?: boolean;
}

export interface ApiKey extends Key {
  created_by?: KeyCreator;
  only?: Restriction;
  allowed_cidrs: string[];
  limits: Limits;
  last_used_at: string | null;
}

export interface ClaimCondition {
  claim: string | string[];
  value?: string | boolean;
  prefix?: string;
}

export interface IssuerRule extends ClaimCondition {
  name?: string;
  when?: ClaimCondition[];
  roles?: string[];
  scopes?: string[];
  clusters?: string[];
  limits?: Limits;
  only?: Restriction;
  partition_claim?: string | string[];
  group?: string;
}

export interface Issuer {
  name: string;
  issuer: string;
  audience: string | string[];
  jwks_url?: string;
  jwks?: object;
  algorithms?: string[];
  rules: IssuerRule[];
  active: boolean;
  warning?: string;
  key_fetch?: { fetched_at?: string; failed_at?: string; error?: string };
}

export interface AuditEntry {
  at: string;
  tenant?: string;
  cluster?: string;
  cluster_id?: string;
  actor: string;
  actor_id?: string;
  actor_name?: string;
  action: string;
  target?: string;
  target_name?: string;
  meta: Record<string, unknown>;
}

export interface Job {
  kind: string;
  target: string;
  state: string;
  progress: number;
  rows_removed: number;
  bytes_left: number;
  clusters: { failure?: string }[];
  started_at: string;
}

export interface Cell {
  slug: string;
  base_url: string;
  database_id?: string;
  class: string;
  region?: string;
  status: string;
  capacity_msgs_per_sec: number;
  committed_msgs_per_sec: number;
  capacity_bytes?: number;
  committed_bytes?: number;
  unlimited_storage_clusters?: number;
  warning?: string;
  clusters: number;
}

export interface Broker {
  address: string;
  state: string;
  ejections: number;
  spool_pending: number | null;
  spool_failed: number | null;
  error?: string;
}

export interface GatewayStatus {
  gateway: string;
  version: string;
  started_at: string;
  synced_at: string;
  tenants: number;
  clusters: number;
  redis: { state: string; mode: string; problem?: string; gateways: number; degraded_gateways: string[] };
}
