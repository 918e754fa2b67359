// Puts audit entries into words. The rules go by the shape of an entry, so most new actions need no change here.
import type { AuditEntry, IssuerRule } from '../../api/control';
import { planLimits, showLimit } from '../../api/limits';
import { groupLabel } from '../../api/queues';
import { plural, sentence } from '../../lib/format';
import { showName, showNames } from '../../lib/names';
import { describeRestriction } from './restrictions';
import { describeRule } from './rule-text';

const isID = (value: unknown) => typeof value === 'string' && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(value);
const isObject = (value: unknown): value is Record<string, unknown> => value instanceof Object && !Array.isArray(value);

/** Turns "api_key_issued" into "API key issued". The server's search accepts both. */
export const inWords = (name: string) =>
  sentence(name).replace(/\b(api|cors|kv|totp|sso|url)\b/gi, (word) => word.toUpperCase());

const ofLogin = ({ action }: AuditEntry) => action === 'login' || action === 'login_failed';

/** Entries of queue operations have a route or are summaries. */
const ofQueues = (entry: AuditEntry) => !ofLogin(entry) && ('route' in entry.meta || 'summary' in entry.meta);

export const actorOf = ({ actor, actor_id, actor_name }: AuditEntry) =>
  actor_name ?? (isID(actor_id) ? `Deleted ${actor === 'user' ? 'user' : 'key'}` : (actor_id ?? sentence(actor)));

export function credentialOf(entry: AuditEntry) {
  if (entry.action === 'login_failed') return 'Not authenticated';
  if (entry.actor === 'token') return 'Token';
  if (entry.actor !== 'api_key') return undefined;
  // Both kinds of key can cause these entries, which do not record the kind.
  if ('summary' in entry.meta || entry.action.startsWith('api_key_')) return 'Key';
  return ofQueues(entry) && 'key' in entry.meta ? 'API key' : 'Operator key';
}

/** What the action was done to. The id of something that no longer exists is left to the details. */
export function subjectOf(entry: AuditEntry) {
  const { meta, target, target_name } = entry;
  if (ofLogin(entry)) return target ? showName(target_name ?? '') : '(no matching account)';
  if ('summary' in meta) return `${String(meta.count)} requests, too many to list`;
  if (entry.action.endsWith('_status_changed')) return `to ${inWords(target ?? '')}`;
  const name = ofQueues(entry)
    ? target
    : [target_name, meta.email, meta.name, target].find((t) => typeof t === 'string' && !isID(t));
  return `${typeof name === 'string' ? showName(name) : ''}${meta.outcome === 'unknown' ? ' (outcome unknown)' : ''}`;
}

function show(field: string, value: unknown): string {
  const limit = planLimits.find((l) => l.field === field);
  if (limit && (value === null || typeof value === 'number')) return showLimit(limit, value);
  if (Array.isArray(value)) return showNames(value.map(String)) || 'none';
  if (typeof value === 'boolean') return value ? 'yes' : 'no';
  return typeof value === 'string' ? value : value === undefined || value === null ? 'not set' : JSON.stringify(value);
}

const labelOf = (field: string) => planLimits.find((l) => l.field === field)?.label ?? inWords(field);

const showRestriction = (only: unknown) => (isObject(only) ? describeRestriction(only).join('; ') : 'Unrestricted');

/** The group and the jobs that a queue operation affected. */
function queueFacts({ request, result }: AuditEntry['meta']): string[] {
  const fields = { ...(isObject(request) && request), ...(isObject(result) && result) };
  const { consumerGroup, partition, offset, previousState, retried } = fields;
  return [
    typeof consumerGroup === 'string' && `For ${groupLabel(consumerGroup)}`,
    typeof offset === 'number' &&
      offset >= 0 &&
      `Offset ${offset}${typeof partition === 'string' ? ` in ${showName(partition)}` : ''}`,
    typeof previousState === 'string' && `Was ${previousState}`,
    typeof retried === 'number' && plural(retried, 'job'),
  ].filter((fact) => fact !== false);
}

/** How a login succeeded or why it failed, and where it came from. */
function loginFacts({ count, method, second_factor, reason, client, clients = client }: AuditEntry['meta']): string[] {
  return [
    typeof count === 'number' && `${plural(count, 'more attempt')} in an hour`,
    ...[method, second_factor, reason].map((name) => typeof name === 'string' && inWords(name)),
    clients !== undefined && `From ${show('', clients)}`,
  ].filter((fact) => fact !== false);
}

function changedFields(from: Record<string, unknown>, to: Record<string, unknown>): string[] {
  return Object.keys({ ...from, ...to }).flatMap((field) => {
    const [before, after] = [show(field, from[field]), show(field, to[field])];
    return before === after ? [] : [`${labelOf(field)}: ${before} → ${after}`];
  });
}

/** An issuer's settings as its form has them. With inline keys, jwks_url is a placeholder. */
const issuerSettings = ({
  issuer,
  audience,
  audiences,
  algorithms,
  jwks_url,
  jwks_sha256,
}: Record<string, unknown>) => ({
  issuer,
  audience: audiences ?? audience,
  algorithms,
  keys: jwks_sha256 ? 'inline' : (jwks_url ?? 'discovered'),
});

const ruleFacts = (verb: string, rules: unknown) =>
  ((rules ?? []) as IssuerRule[]).map((r) => `${verb} rule${r.name ? ` ${r.name}` : ''}: ${describeRule(r)}`);

/** Entries up to 0.11.0 have only the hash of the rules. */
function issuerFacts({ from, to, rules_removed, rules_added, client }: AuditEntry['meta']): string[] {
  const facts = [...ruleFacts('Removed', rules_removed), ...ruleFacts('Added', rules_added)];
  if (isObject(from) && isObject(to)) {
    if (!facts.length && from.rules_sha256 !== to.rules_sha256)
      facts.push(rules_added && from.rules === to.rules ? 'Rules reordered' : 'Rules changed');
    if (from.jwks_sha256 && to.jwks_sha256 && from.jwks_sha256 !== to.jwks_sha256) facts.push('Inline keys changed');
    facts.push(...changedFields(issuerSettings(from), issuerSettings(to)));
  } else if (isObject(to)) facts.unshift(`Created for ${show('', to.issuer)}`);
  return [...facts, ...loginFacts({ client })];
}

/** The changed values, and the other short facts of an administrative entry. */
export function factsOf(entry: AuditEntry): string[] {
  if (ofLogin(entry)) return loginFacts(entry.meta);
  if (ofQueues(entry)) return queueFacts(entry.meta);
  if (entry.action === 'issuer_set' || entry.action === 'issuer_deleted') return issuerFacts(entry.meta);
  const { from, to, client, url_changed, previous_host, ...rest } = entry.meta;
  if (entry.action === 'api_key_restricted') return [`${showRestriction(from)} → ${showRestriction(to)}`];
  const changes: string[] = [];
  if (url_changed)
    changes.push(
      previous_host === rest.host
        ? 'URL changed on the same host'
        : `URL changed: ${show('', previous_host)} → ${show('', rest.host)}`,
    );
  if (isObject(from) && isObject(to)) {
    changes.push(...changedFields(from, to));
  } else if (from !== undefined)
    changes.push(
      to === undefined ? `Was ${show('', from).replaceAll('_', ' ')}` : `${show('', from)} → ${show('', to)}`,
    );
  const others = Object.entries(rest).filter(
    ([field, value]) =>
      !/^(name|email|host)$|(_id|prefix)$/.test(field) &&
      value !== null &&
      !isID(value) &&
      !isObject(value) &&
      (Array.isArray(value) ? value.length > 0 : value !== ''),
  );
  const facts = others.map(([field, value]) => `${labelOf(field)}: ${show(field, value)}`);
  return [...changes, ...facts, ...loginFacts({ client })];
}
