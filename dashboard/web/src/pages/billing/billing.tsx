import { useCallback } from 'preact/hooks';
import { describeFee, describeRates, money, type Estimate, type Offer } from '../../api/billing';
import { api } from '../../api/client';
import { listAll } from '../../api/control';
import { planLimits, showLimit } from '../../api/limits';
import { openPaymentPage, useChosenPlan } from '../../api/payment';
import { useQuery } from '../../api/query';
import { currentCluster } from '../../api/session';
import { sentence } from '../../lib/format';
import { Confirm, openDialog, Opens } from '../../ui/dialog';
import { Loaded, Notice } from '../../ui/feedback';
import { Card, Page } from '../../ui/layout';
import { SupportLink } from '../../ui/support';
import { actions, Table } from '../../ui/table';
import { Badge } from '../../ui/values';
import { PreviewResult, type Preview } from '../operator/plan-preview';
import { PaymentButton } from './payment';
import { CurrentCost, StatementList } from './statements';

interface SwitchPreview {
  obstacle?: string;
  payment_required?: boolean;
  currency?: string;
  before?: Estimate;
  after?: Estimate;
  limits: Preview;
}

export function Billing() {
  const cluster = currentCluster();
  const offers = useQuery(cluster ? '/api/console/plans' : null, undefined, listAll<Offer>);
  return (
    <Page title="Billing" actions={<PaymentButton />}>
      <CurrentCost url="/api/console/cost" />
      {cluster && (
        <Card title={`Plan of ${cluster.slug}`}>
          <Loaded query={offers}>{(all) => <Offers all={all} />}</Loaded>
        </Card>
      )}
      <Card title="Statements">
        <StatementList url="/api/console/statements" detail="billing/detail" />
      </Card>
    </Page>
  );
}

function Offers({ all }: { all: Offer[] }) {
  const current = all.find((o) => o.current);
  useChosenPlan(all, (to) => current && openDialog(<SwitchPlan from={current} to={to} />));
  const fee = (o: Offer) => Number(o.price?.monthly_fee ?? 0);
  return (
    <Table<Offer>
      label="Plans"
      rowId={(o) => o.code}
      rows={all.toSorted((a, b) => fee(a) - fee(b))}
      columns={[
        { title: 'Plan', cell: (o) => <strong>{o.name}</strong> },
        { title: 'Fee', cell: (o) => describeFee(o.price) },
        {
          title: 'Usage',
          kind: 'wrap',
          cell: (o) => (
            <div>
              {!describeRates(o.price).length && 'No charge'}
              {describeRates(o.price).map((rate) => (
                <div key={rate}>{rate}</div>
              ))}
            </div>
          ),
        },
        actions((o) =>
          o.current || !current ? (
            <Badge tone="good">Current</Badge>
          ) : (
            <Opens label="Choose plan">
              <SwitchPlan from={current} to={o} />
            </Opens>
          ),
        ),
      ]}
    />
  );
}

function SwitchPlan({ from, to }: { from: Offer; to: Offer }) {
  const load = useCallback((url: string) => api.post<SwitchPreview>(url, { plan: to.code }), [to]);
  const preview = useQuery('/api/console/plan/preview', undefined, load);
  const pays = preview.data?.payment_required;
  const choice = { plan: to.code };
  return (
    <Confirm
      title={`Switch to ${to.name}`}
      submit={pays ? 'Continue to payment' : 'Switch plan'}
      target={{ 'Current plan': from.name }}
      count="1 cluster"
      harmless
      wide
      disabled={!preview.data || (!!preview.data.obstacle && !pays)}
      onSubmit={() =>
        pays
          ? openPaymentPage('billing', choice)
          : api.put('/api/console/plan', choice).then(() => `Switched to ${to.name}`)
      }
    >
      <Loaded query={preview}>
        {(p) => (
          <>
            {pays ? (
              <Notice>This plan needs your payment details. You will come back here to confirm the switch.</Notice>
            ) : p.obstacle ? (
              <Notice tone="warn">
                {sentence(p.obstacle)}. {p.obstacle.includes('operator') && <SupportLink />}
              </Notice>
            ) : (
              <p>
                The change applies at once, and fees are prorated. For the next 24 hours you can switch only to a plan
                with a higher fee.
              </p>
            )}
            {p.currency && <Comparison label="Cost" rows={costs(p, p.currency)} />}
            {p.limits.items.length + p.limits.remaining.length + p.limits.warnings.length > 0 ? (
              <PreviewResult {...p.limits} />
            ) : (
              <Notice tone="good">This plan would have refused nothing in the last 24 hours.</Notice>
            )}
            <details>
              <summary>Limits and features that change</summary>
              <Comparison label="Limits" rows={differences(from, to)} />
            </details>
          </>
        )}
      </Loaded>
    </Confirm>
  );
}

const Comparison = ({ label, rows }: { label: string; rows: string[][] }) => (
  <Table
    label={label}
    rowId={(r) => r[0]}
    rows={rows}
    columns={[
      { title: label, cell: ([name]) => name },
      { title: 'Now', kind: 'numeric', cell: ([, before]) => before },
      { title: 'After switching', kind: 'numeric', cell: ([, , after]) => <strong>{after}</strong> },
    ]}
  />
);

const costs = ({ before, after }: SwitchPreview, currency: string) => [
  ['Forecast for this month', money(before?.this_month, currency), money(after?.this_month, currency)],
  ['A full month at your usage', money(before?.full_month, currency), money(after?.full_month, currency)],
];

function differences(from: Offer, to: Offer) {
  const limits = planLimits.map((l) => [l.label, showLimit(l, from.limits[l.field]), showLimit(l, to.limits[l.field])]);
  const features = Object.keys({ ...from.features, ...to.features }).map((name) => [
    `Feature: ${name}`,
    ...[from, to].map((plan) => (plan.features[name] ? 'Yes' : 'No')),
  ]);
  return [...limits, ...features].filter(([, now, later]) => now !== later);
}
