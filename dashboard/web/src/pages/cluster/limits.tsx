import type { EffectiveLimits, Level } from '../../api/control';
import { allLimits, limitOf, nearlyFull, refusedRecently, showLimit, usedShare } from '../../api/limits';
import { live, useQuery } from '../../api/query';
import { session } from '../../api/session';
import { count, sentence } from '../../lib/format';
import { href, useParams } from '../../lib/router';
import { Loaded, Notice } from '../../ui/feedback';
import { Card, Page } from '../../ui/layout';
import { numeric, Table } from '../../ui/table';
import { Badge, Meter, Status, Time } from '../../ui/values';

const blockReasons: Partial<Record<string, string>> = {
  storage: 'the storage quota is full',
  monthly_quota: 'the monthly quota is used up',
};

export const explainBlock = (reason: string) =>
  `Pushes are refused: ${blockReasons[reason] ?? `the cluster's status is “${sentence(reason)}”`}.`;

export function LimitsPage() {
  const { cluster } = useParams();
  return (
    <Page
      title="Limits"
      about="What your plan allows, how much is in use, and what was refused."
      actions={
        session.get().me?.is_operator && (
          <a class="button" href={href('admin/clusters/detail', { id: cluster, tab: 'overrides' })}>
            Edit overrides
          </a>
        )
      }
    >
      <Levels url="/api/console/limits" />
    </Page>
  );
}

export function Levels({ url }: { url: string }) {
  return (
    <Loaded query={useQuery<EffectiveLimits>(url, live)}>
      {(effective) => (
        <>
          {effective.partial && <Notice>These levels and counts cover only the gateway that serves this page.</Notice>}
          {effective.block_reasons.map((reason) => (
            <Notice key={reason} tone="bad">
              {explainBlock(reason)}
            </Notice>
          ))}
          {effective.levels.filter(refusedRecently).map((level) => (
            <Notice key={level.name} tone="warn">
              <strong>{limitOf(level).label} limit hit.</strong> The last request was refused on{' '}
              <Time at={level.last_refused_at} />.
            </Notice>
          ))}
          <Card
            title={`Plan: ${effective.plan}`}
            about={
              effective.limits.max_delay_ms
                ? `Requests over a rate wait up to ${count(effective.limits.max_delay_ms)} ms before they are refused.`
                : undefined
            }
            actions={<Status of={effective.status} />}
          >
            <Table<Level>
              label="Limits"
              rows={effective.levels.toSorted((a, b) => allLimits.indexOf(limitOf(a)) - allLimits.indexOf(limitOf(b)))}
              columns={[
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
                {
                  title: 'Refused',
                  kind: 'numeric',
                  cell: (l) => (l.refused ? <Badge tone="bad">{count(l.refused)}</Badge> : 0),
                },
                numeric('Passed in shadow mode', (l) => l.shadowed),
              ]}
            />
          </Card>
          <small>
            Counts restart after 24 hours without a refusal. Viewing the dashboard does not count against these limits.
          </small>
        </>
      )}
    </Loaded>
  );
}

function Allowed({ level, effective }: { level: Level; effective: EffectiveLimits }) {
  const limit = limitOf(level);
  if (limit.feature && !effective.features[limit.feature]) return <span class="muted">Not in the plan</span>;
  return (
    <>
      {showLimit(limit, level.limit)}{' '}
      {limit.field in effective.overrides && (
        <>
          <Badge tone="info">Override</Badge>
          <small>Plan: {showLimit(limit, effective.plan_limits[limit.field])}</small>
        </>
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
    </>
  );
}
