import type { EffectiveLimits, Level } from '../../api/control';
import { allLimits, limitOf, nearlyFull, refusedRecently, showLimit, usedShare } from '../../api/limits';
import { live, useQuery } from '../../api/query';
import { ago, count, duration, sentence } from '../../lib/format';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Card } from '../../ui/layout';
import { numeric, Table, type Column } from '../../ui/table';
import { Badge, Meter, Status } from '../../ui/values';
import { LargestQueues } from '../queues/storage';

const blockReasons: Partial<Record<string, string>> = {
  storage: 'the storage quota is full. Set a retention to delete completed messages',
  monthly_quota: 'the monthly quota is used up',
};

const featureNames: Partial<Record<string, string>> = {
  kv: 'Key-value store',
  timers: 'Timers',
  streams: 'Streams',
  ephemeral: 'Ephemeral queues',
};

const explainBlock = (...reasons: string[]) =>
  `Pushes are refused: ${reasons.map((r) => blockReasons[r] ?? `the cluster's status is “${sentence(r)}”`).join('. Also, ')}.`;

/** What to do about the limits that finished work fills, by name. */
const remedies: Partial<Record<string, string>> = {
  storage: 'Set a retention to delete completed messages.',
  partitions: 'Set a retention: empty partitions do not count.',
};

const isFilling = (level: Level) => level.mode !== 'off' && (usedShare(level) ?? 0) >= nearlyFull;

/** `refusals` is the address of the cluster's list of refusals. `own` says that it is the selected cluster. */
export function Levels({ url, refusals, own }: { url: string; refusals: string; own?: boolean }) {
  return (
    <Loaded query={useQuery<EffectiveLimits>(url, live)}>
      {(effective) => (
        <div id="limits" class="stack">
          {effective.block_reasons.length > 0 && <Notice tone="bad">{explainBlock(...effective.block_reasons)}</Notice>}
          {refusedRecently({ last_refused_at: effective.last_delayed_at }) && (
            <Notice tone="warn">
              Refusals are being delayed ({count(effective.delayed_refusals)} so far), because there are so many. Look
              for a client that retries without a pause. Accepted requests are not delayed.
            </Notice>
          )}
          {own && effective.levels.some((l) => l.name === 'storage' && isFilling(l)) && <LargestQueues />}
          <Card
            title={`Plan: ${effective.plan}`}
            about={
              effective.limits.max_delay_ms
                ? `Requests over a rate wait up to ${count(effective.limits.max_delay_ms)} ms before they are refused.`
                : undefined
            }
            actions={<Status of={effective.status} />}
          >
            <LevelTable effective={effective} refusals={refusals} />
          </Card>
          <small>
            Counts restart after 24 hours without a refusal. Viewing the dashboard does not count against these limits.
            {effective.partial && ' These levels and counts cover only the gateway that serves this page.'}
          </small>
        </div>
      )}
    </Loaded>
  );
}

/** Gives a row to each limit that is set, was changed or has refused something, and one line to the others. */
function LevelTable({ effective, refusals }: { effective: EffectiveLimits; refusals: string }) {
  const levels = effective.levels.toSorted((a, b) => allLimits.indexOf(limitOf(a)) - allLimits.indexOf(limitOf(b)));
  const inPlan = (l: Level) => !limitOf(l).feature || !!effective.features[limitOf(l).feature ?? ''];
  const applies = (l: Level) =>
    l.refused + l.shadowed > 0 || (inPlan(l) && (l.limit !== null || limitOf(l).field in effective.overrides));
  const unlimited = levels.filter((l) => !applies(l) && inPlan(l) && !limitOf(l).unset);
  const missing = new Set(levels.flatMap((l) => (inPlan(l) ? [] : (limitOf(l).feature ?? []))));
  const columns: Column<Level>[] = [
    {
      title: 'Limit',
      cell: (l) => (
        <>
          <strong>{limitOf(l).label}</strong> {l.mode !== 'enforce' && <Status of={l.mode} />}
          <small>
            {limitOf(l).about} · <code>{l.name}</code>
          </small>
        </>
      ),
    },
    { title: 'Allowed', cell: (l) => <Allowed level={l} effective={effective} /> },
    { title: 'In use', cell: (l) => <InUse level={l} /> },
    { title: 'Refused', kind: 'numeric', cell: (l) => l.refused > 0 && <Refused level={l} list={refusals} /> },
  ];
  if (levels.some((l) => l.mode === 'shadow' || l.shadowed))
    columns.push(numeric('Passed in shadow mode', (l) => l.shadowed));
  const retention = effective.limits.default_completed_retention_seconds ?? 0;
  const withUse = (l: Level) => limitOf(l).label + (l.used ? ` (${limitOf(l).kind.format(l.used)} in use)` : '');
  return (
    <>
      <Table
        label="Limits"
        rowId={(l) => l.name}
        rows={levels
          .filter(applies)
          .sort((a, b) => +refusedRecently(b) - +refusedRecently(a) || +isFilling(b) - +isFilling(a))}
        columns={columns}
        empty={<Empty title="This plan sets no limits" />}
      />
      <footer>
        {retention > 0 && (
          <p>
            <strong>Default completed retention of new queues:</strong> {duration(retention)}.
          </p>
        )}
        {unlimited.length > 0 && (
          <p>
            <strong>Unlimited:</strong> {unlimited.map(withUse).join(', ')}.
          </p>
        )}
        {missing.size > 0 && (
          <p>
            <strong>Not in the plan:</strong> {[...missing].map((name) => featureNames[name] ?? name).join(', ')}.
          </p>
        )}
      </footer>
    </>
  );
}

function Allowed({ level, effective }: { level: Level; effective: EffectiveLimits }) {
  const limit = limitOf(level);
  return (
    <>
      {showLimit(limit, level.limit)}{' '}
      {limit.field in effective.overrides && (
        <>
          <Badge tone="info">Override</Badge>
          <small>Plan: {showLimit(limit, effective.plan_limits[limit.field])}</small>
        </>
      )}
      {level.burst !== null && level.burst < (level.limit ?? 0) && (
        <div>
          <Badge tone="warn">Only {count(level.burst)} at once</Badge>
        </div>
      )}
    </>
  );
}

function Refused({ level, list }: { level: Level; list: string }) {
  return (
    <>
      <Badge tone={refusedRecently(level) ? 'bad' : 'neutral'}>{count(level.refused)}</Badge>
      {level.last_refused_at && (
        <small>
          <a href={list}>Last refused {ago(level.last_refused_at)}</a>
        </small>
      )}
    </>
  );
}

function InUse({ level }: { level: Level }) {
  if (level.used === null) return <span class="muted">–</span>;
  const { label, kind } = limitOf(level);
  const share = usedShare(level);
  if (share === undefined) return <>{kind.format(level.used)}</>;
  return (
    <>
      <Meter label={label} share={share} tone={share >= 1 ? 'bad' : share >= nearlyFull ? 'warn' : 'info'} />
      <small>
        {level.burst === null
          ? `${kind.format(level.used)} (${Math.floor(share * 100)}%)`
          : `${count(Math.round(level.used))} of a burst of ${count(level.burst)}`}
      </small>
      {isFilling(level) && <small>{remedies[level.name]}</small>}
    </>
  );
}
