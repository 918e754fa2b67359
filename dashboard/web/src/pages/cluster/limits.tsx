// A cluster's limits against its demand. "Plan and usage" and the operator's page of a cluster both show this.
import { ChevronRight } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { admin, type EffectiveLimits } from '../../api/control';
import { hasHistory, useDemand, type Demand, type LimitRoutes } from '../../api/demand';
import {
  allLimits,
  limitOf,
  nearlyFull,
  refusedRecently,
  showBurst,
  showLimit,
  usedShare,
  type Level,
} from '../../api/limits';
import { live, useQuery, type Query } from '../../api/query';
import { onOperatorPage, session } from '../../api/session';
import { ago, count, duration } from '../../lib/format';
import { here, href, setParams, useParams } from '../../lib/router';
import { Empty, Loaded } from '../../ui/feedback';
import { Card } from '../../ui/layout';
import { Sparkline } from '../../ui/sparkline';
import { useSteadyRows } from '../../ui/steady-rows';
import { Badge, Meter, Status } from '../../ui/values';
import { ChangeLimit } from '../operator/overrides';
import { LargestQueues } from '../queues/storage';
import { DemandChart, lineOf, SuggestedLimit } from './demand';
import { LargerPlans } from './larger-plans';
import { adviceFor, Refusing, refusingLimits, revealLimit } from './refusing';

const featureNames: Partial<Record<string, string>> = {
  kv: 'Key-value store',
  timers: 'Timers',
  streams: 'Streams',
  ephemeral: 'Ephemeral queues',
};

const isFilling = (level: Level) => level.mode !== 'off' && (usedShare(level) ?? 0) >= nearlyFull;

interface Props {
  routes: LimitRoutes;
  effective: EffectiveLimits;
}

/** `routes` must keep its identity between renders. */
export function Limits({ routes }: Pick<Props, 'routes'>) {
  return (
    <Loaded query={useQuery<EffectiveLimits>(routes.effective, live)}>
      {(effective) => (
        <div id="limits" class="stack">
          <Refusing effective={effective} routes={routes} />
          <PlanCard effective={effective} routes={routes} />
        </div>
      )}
    </Loaded>
  );
}

/** Gives a row to each limit that is set, was changed, has refused something or is open, and one line to the others. */
function PlanCard({ effective, routes }: Props) {
  const urgent = [...refusingLimits(effective), ...effective.levels.filter(isFilling).map((l) => l.name)];
  // The most urgent limit opens by itself only with the page. Later, that would move what the user is reading.
  const [openedFirst] = useState(urgent[0]);
  const { limit: chosen } = useParams();
  const open = chosen ?? openedFirst;
  useEffect(() => revealLimit(chosen), [chosen]);

  const levels = effective.levels.toSorted((a, b) => allLimits.indexOf(limitOf(a)) - allLimits.indexOf(limitOf(b)));
  const inPlan = (l: Level) => !limitOf(l).feature || !!effective.features[limitOf(l).feature ?? ''];
  const isSet = (l: Level) => l.limit !== null || limitOf(l).field in effective.overrides;
  const hasRow = (l: Level) => l.name === open || l.refused + l.shadowed > 0 || (inPlan(l) && isSet(l));
  const rank = (l: Level) => (urgent.includes(l.name) ? urgent.indexOf(l.name) : urgent.length);
  const rows = levels.filter(hasRow).sort((a, b) => rank(a) - rank(b));
  const { shown, bodyProps } = useSteadyRows(rows, (l) => l.name);

  const unlimited = levels.filter((l) => !hasRow(l) && inPlan(l) && !limitOf(l).unset);
  const missing = new Set(levels.flatMap((l) => (inPlan(l) ? [] : (limitOf(l).feature ?? []))));
  const { max_delay_ms: delay, default_completed_retention_seconds: retention } = effective.limits;
  return (
    <Card
      title={`Plan: ${effective.plan}`}
      about={delay ? `Requests over a rate wait up to ${count(delay)} ms before they are refused.` : undefined}
    >
      {shown.length ? (
        <>
          <div class="limit-line limit-titles" aria-hidden>
            <div>Limit</div>
            <div>Allowed</div>
            <div>In use, or demand in the last hour</div>
            <div>Refused</div>
          </div>
          <ul class="limits" aria-label="Limits" {...bodyProps}>
            {shown.map(({ id, row }) => (
              <LimitRow key={id} level={row} open={row.name === open} effective={effective} routes={routes} />
            ))}
          </ul>
        </>
      ) : (
        <Empty title="This plan sets no limits" />
      )}
      <footer>
        {!!retention && (
          <p>
            <strong>Default completed retention of new queues:</strong> {duration(retention)}.
          </p>
        )}
        {unlimited.length > 0 && (
          <p>
            <strong>Unlimited:</strong> {unlimited.map((l, i) => [i > 0 && ', ', <Unlimited key={l.name} level={l} />])}
            .
          </p>
        )}
        {missing.size > 0 && (
          <p>
            <strong>Not in the plan:</strong> {[...missing].map((name) => featureNames[name] ?? name).join(', ')}.
          </p>
        )}
        <p>
          Counts restart after 24 hours without a refusal. Viewing the dashboard does not count against these limits.
          {effective.partial && ' These levels and counts cover only the gateway that serves this page.'}
        </p>
      </footer>
    </Card>
  );
}

function Unlimited({ level }: { level: Level }) {
  const { label, kind } = limitOf(level);
  return (
    <>
      {hasHistory(level.name) ? <a href={here({ limit: level.name })}>{label}</a> : label}
      {!!level.used && ` (${kind.format(level.used)} in use)`}
    </>
  );
}

function LimitRow({ level, open, effective, routes }: Props & { level: Level; open: boolean }) {
  const { label, about } = limitOf(level);
  const window = useParams().window === '24h' ? '24h' : '1h';
  const hour = useDemand(routes, level, '1h');
  const day = useDemand(routes, level, '24h', open && window === '24h');
  const charted = window === '24h' ? day : hour;
  return (
    <li id={`limit-${level.name}`}>
      <div class="limit-line">
        <div>
          <button type="button" aria-expanded={open} onClick={() => setParams({ limit: open ? 'none' : level.name })}>
            <ChevronRight aria-hidden />
            {label}
          </button>{' '}
          {level.mode !== 'enforce' && <Status of={level.mode} />}
          <small>
            {about} · <code>{level.name}</code>
          </small>
        </div>
        <div data-label="Allowed">
          <Allowed level={level} effective={effective} />
        </div>
        <div data-label="Use">
          <Use level={level} history={hour} />
          {isFilling(level) && !refusingLimits(effective).includes(level.name) && (
            <small class="advice">{adviceFor(level)}</small>
          )}
        </div>
        <div data-label="Refused">
          <Refused level={level} cluster={effective.cluster} />
        </div>
      </div>
      {open && (
        <div class="limit-detail">
          {hasHistory(level.name) ? (
            <DemandChart level={level} effective={effective} window={window} query={charted} />
          ) : (
            <div class="remedy">
              <h3>If it refuses a request</h3>
              <p class="muted">{adviceFor(level)}</p>
            </div>
          )}
          <Remedy level={level} effective={effective} demand={charted.data} />
          {level.name === 'storage' && !onOperatorPage() && (
            <div class="stack">
              <LargestQueues filling={isFilling(level)} />
            </div>
          )}
        </div>
      )}
    </li>
  );
}

function Remedy({ level, effective, demand }: { level: Level; effective: EffectiveLimits; demand?: Demand }) {
  const isOperator = !!session.get().me?.is_operator;
  // An operator can also open "Plan and usage" on a host without the admin API.
  const noAdminAPI = useQuery(isOperator && !onOperatorPage() ? admin`/status` : null).error?.status === 404;
  let remedy: ComponentChildren = <LargerPlans level={level} effective={effective} />;
  if (!limitOf(level).field)
    remedy = <p class="muted">An admin of the cluster sets it for each key, under API keys.</p>;
  else if (noAdminAPI) remedy = <p class="muted">Open the dashboard at the address that serves the admin API.</p>;
  else if (isOperator) remedy = <ChangeLimit level={level} effective={effective} suggested={demand?.suggested} />;
  else if (level.limit === null) remedy = <p class="muted">Your plan does not limit this.</p>;
  return (
    <div class="remedy">
      <h3>{isOperator ? 'Change this limit' : 'Get a higher limit'}</h3>
      <SuggestedLimit level={level} demand={demand} />
      {remedy}
    </div>
  );
}

function Allowed({ level, effective }: { level: Level; effective: EffectiveLimits }) {
  const limit = limitOf(level);
  const { burst } = level;
  const overridden = [limit.field, limit.burst ?? ''].some((field) => field in effective.overrides);
  return (
    <>
      <strong>{showLimit(limit, level.limit)}</strong> {overridden && <Badge tone="info">Override</Badge>}
      {!!burst &&
        (burst < (level.limit ?? 0) ? (
          <Badge tone="warn">Only {showBurst(level, burst)} at once</Badge>
        ) : (
          <small>Burst {showBurst(level, burst)}</small>
        ))}
      {limit.field in effective.overrides && (
        <small>Plan: {showLimit(limit, effective.plan_limits[limit.field])}</small>
      )}
    </>
  );
}

function Refused({ level, cluster }: { level: Level; cluster: string }) {
  const filter = { refused_by: level.name };
  const list = onOperatorPage() ? href('admin/refusals', { of: cluster, ...filter }) : here({ id: null, ...filter });
  const reveal = () => setTimeout(() => document.getElementById('refusals')?.scrollIntoView());
  return (
    <>
      {level.refused > 0 && <Badge tone={refusedRecently(level) ? 'bad' : 'neutral'}>{count(level.refused)}</Badge>}
      {level.last_refused_at && (
        <small>
          <a href={list} onClick={reveal}>
            Last refused {ago(level.last_refused_at)}
          </a>
        </small>
      )}
      {(level.mode === 'shadow' || level.shadowed > 0) && <small>{count(level.shadowed)} passed in shadow mode</small>}
    </>
  );
}

/** Draws the last hour if there was any demand in it, and otherwise the current level. */
function Use({ level, history: { data, error } }: { level: Level; history: Query<Demand> }) {
  const { label, kind, burst: isRate } = limitOf(level);
  const share = usedShare(level);
  let text = '';
  if (isRate && data) text = data.peak ? `Peak ${kind.format(data.peak)}` : 'No demand';
  else if (!isRate && level.used !== null) text = kind.format(level.used);
  if (share !== undefined) text += ` (${Math.floor(share * 100)}%)`;
  if (!text && !error) return null;
  const tone = (share ?? 0) >= 1 ? 'bad' : isFilling(level) ? 'warn' : 'info';
  return (
    <div class="use">
      {data?.peak ? (
        <Sparkline values={data.samples.map(([, value = 0]) => value)} limit={lineOf(level)} />
      ) : (
        share !== undefined && <Meter label={`${label} in use`} share={share} tone={tone} />
      )}
      <small>
        {text} {error && (data ? 'The history is out of date.' : 'Could not load the history.')}
      </small>
    </div>
  );
}
