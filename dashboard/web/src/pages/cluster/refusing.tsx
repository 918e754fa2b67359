// The notices above a cluster's limits: what is refused now, and what to do about it.
import type { EffectiveLimits, List } from '../../api/control';
import type { LimitRoutes } from '../../api/demand';
import { limitOf, refusedRecently, showBurst, type Level } from '../../api/limits';
import { slow, useQuery } from '../../api/query';
import { ago, bytes, count, plural, sentence } from '../../lib/format';
import { here, withQuery } from '../../lib/router';
import { Notice } from '../../ui/feedback';

/** The quotas that refuse every push once they are full, by their names in block_reasons. */
const quotas: Partial<Record<string, { name: string; full: string }>> = {
  storage: { name: 'storage', full: 'the storage quota is full' },
  monthly_quota: { name: 'month', full: 'the monthly quota is used up' },
};

const limitsShown = 3;
const ongoingMs = 30_000;

const isOngoing = (level: Level) => Date.now() - Date.parse(level.last_refused_at ?? '') < ongoingMs;

/** A retry can pass a rate or get a long-poll slot. It cannot pass a size or a count. */
const passesLater = (level: Level) => !!limitOf(level).burst || level.name === 'parked';

const byUrgency = (a: Level, b: Level) =>
  +isOngoing(b) - +isOngoing(a) || +passesLater(a) - +passesLater(b) || b.refused - a.refused;

/** The names of the limits that have refused requests recently: full quotas, and then the others by urgency. */
export function refusingLimits({ block_reasons, levels }: EffectiveLimits): string[] {
  const full = block_reasons.flatMap((reason) => quotas[reason]?.name ?? []);
  const recent = levels.filter(refusedRecently).sort(byUrgency);
  return [...new Set([...full, ...recent.map((level) => level.name)])];
}

export function Refusing({ effective, routes }: { effective: EffectiveLimits; routes: LimitRoutes }) {
  const { block_reasons, levels, status } = effective;
  const refusing = refusingLimits(effective).flatMap((name) => levels.find((level) => level.name === name) ?? []);
  const fullQuota = ({ name }: Level) => block_reasons.map((r) => quotas[r]).find((quota) => quota?.name === name);
  const onlyPushes = ['grace', 'push_blocked', 'export_only'].includes(status);
  return (
    <>
      {status !== 'active' && (
        <Notice tone="bad">
          <strong>
            {onlyPushes ? 'Pushes' : 'Requests'} are refused: the cluster's status is “{sentence(status)}”.
          </strong>
        </Notice>
      )}
      {refusing.slice(0, limitsShown).map((level) => (
        <LimitNotice key={level.name} level={level} full={fullQuota(level)?.full} routes={routes} />
      ))}
      {refusing.length > limitsShown && (
        <Notice tone="warn">
          {plural(refusing.length - limitsShown, 'more limit')} refused requests in the last five minutes:{' '}
          {refusing
            .slice(limitsShown)
            .map((level, i) => [
              i > 0 && ', ',
              <LimitLink key={level.name} name={level.name} text={limitOf(level).label} />,
            ])}
          .
        </Notice>
      )}
      {refusedRecently({ last_refused_at: effective.last_delayed_at }) && (
        <Notice tone="warn">
          Refusals are being delayed ({count(effective.delayed_refusals)} so far), because there are so many. Look for a
          client that retries without a pause. Accepted requests are not delayed.
        </Notice>
      )}
    </>
  );
}

/** Scrolls to the row of a limit, if it has one. */
export const revealLimit = (name = '') =>
  document.getElementById(`limit-${name}`)?.scrollIntoView({ block: 'nearest' });

/** What a client can do about a limit's refusals. The usual advice, to retry, cannot help with a limit of zero. */
export function adviceFor(level: Level) {
  if (level.limit === 0) return 'The limit is zero, so retrying will not help.';
  const { advice } = limitOf(level);
  if (!level.limit || level.resume_at === undefined) return advice;
  const percent = Math.round((100 * level.resume_at) / level.limit);
  return `${advice ?? ''} Once the limit is reached, pushes resume only at ${percent}% (${bytes(level.resume_at)}).`;
}

const LimitLink = ({ name = '', text }: { name?: string; text: string }) => (
  <a href={here({ limit: name })} onClick={() => revealLimit(name)}>
    {text}
  </a>
);

function LimitNotice({ level, full, routes }: { level: Level; full?: string; routes: LimitRoutes }) {
  const { name, label } = limitOf(level);
  // Only the refusal itself says whether a rate was exceeded, or a single request was larger than its burst.
  const url = level.burst ? withQuery(routes.refusals, { limit_name: name, limit: 1 }) : null;
  const last = useQuery<List<{ code: string }>>(url, slow).data?.items[0];
  const oversized = level.burst && last?.code === 'batch_exceeds_burst';
  const ongoing = !!full || isOngoing(level);
  return (
    <Notice tone={ongoing ? 'bad' : 'warn'}>
      <strong>
        {full
          ? `Pushes are refused: ${full}.`
          : ongoing
            ? `${label} limit: requests are being refused.`
            : `${label} limit: a request was last refused ${ago(level.last_refused_at ?? '')}.`}
      </strong>{' '}
      {oversized
        ? `A batch is larger than the burst. Send at most ${showBurst(level, level.burst ?? 0)} at once.`
        : adviceFor(level)}{' '}
      <LimitLink name={name} text="Show the limit" />
    </Notice>
  );
}
