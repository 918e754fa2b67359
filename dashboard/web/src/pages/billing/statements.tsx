import { Receipt } from 'lucide-preact';
import { Fragment } from 'preact';
import { money } from '../../api/billing';
import { admin } from '../../api/control';
import { path } from '../../api/http';
import { slow, useQuery } from '../../api/query';
import { bytes, count, duration } from '../../lib/format';
import { href, useParams, withQuery } from '../../lib/router';
import { ExportCSV } from '../../ui/export';
import { Empty, Loaded } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { Card, FactsCard, Page, Stat } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Table, type Column } from '../../ui/table';
import { Badge, Time } from '../../ui/values';

interface Line {
  kind: keyof typeof kinds;
  adjusts?: string;
  cluster: string;
  plan: string;
  from: string;
  to: string;
  quantity: number;
  included: number;
  unit_price: string;
  amount: string;
}

interface Charges {
  currency: string;
  total: string;
  lines: Line[];
}

interface Statement extends Charges {
  id: string;
  tenant: string;
  external_id?: string;
  month: string;
  time_zone: string;
  issued_at: string;
}

interface Cost {
  month: string;
  time_zone: string;
  totals: (Charges & { forecast: string })[];
}

const kinds = {
  fee: { label: 'Monthly fee', per: 'month', format: duration },
  messages: { label: 'Messages', per: 'million', format: count },
  storage: { label: 'Storage', per: 'GiB-month', format: (n: number) => `${bytes(n)}-months` },
};

const monthName = (month: string) =>
  new Date(`${month}-01`).toLocaleDateString('en', { month: 'long', year: 'numeric', timeZone: 'UTC' });

function Lines({ currency, lines, zone }: Charges & { zone: string }) {
  const days = new Intl.DateTimeFormat('en', { month: 'short', day: 'numeric', timeZone: zone });
  // The end is exclusive, so a whole month ends on its last day.
  const span = ({ from, to }: Line) =>
    days.formatRange(Date.parse(from), Math.max(Date.parse(from), Date.parse(to) - 1));
  return (
    <Table<Line>
      label={`Line items in ${currency}`}
      rowId={(l) => [l.kind, l.cluster, l.plan, l.from]}
      rows={lines}
      columns={[
        {
          title: 'Item',
          cell: (l) => (
            <div>
              {kinds[l.kind].label} {l.adjusts && <Badge tone="warn">Late usage</Badge>}
            </div>
          ),
          note: (l) => `${l.cluster} on ${l.plan}, ${span(l)}`,
        },
        { title: 'Quantity', kind: 'numeric', cell: (l) => kinds[l.kind].format(l.quantity) },
        { title: 'Included', kind: 'numeric', cell: (l) => (l.included ? kinds[l.kind].format(l.included) : '–') },
        { title: 'Price', kind: 'numeric', cell: (l) => `${money(l.unit_price, currency)} / ${kinds[l.kind].per}` },
        { title: 'Amount', kind: 'numeric', cell: (l) => <strong>{money(l.amount, currency)}</strong> },
      ]}
    />
  );
}

/** A tenant's current month. It shows nothing if the tenant has had no price in it. */
export const CurrentCost = ({ url }: { url: string }) => (
  <Loaded query={useQuery<Cost>(url, slow)}>
    {({ month, time_zone, totals }) =>
      totals.map((t) => (
        <Fragment key={t.currency}>
          <dl class="stats">
            <Stat label="Cost so far" value={money(t.total, t.currency)} note={`${monthName(month)}, ${time_zone}`} />
            <Stat label="Forecast" value={money(t.forecast, t.currency)} note="At the rate of the last seven days" />
          </dl>
          <Card title="This month" about="All clusters of the organization, before tax.">
            <Lines {...t} zone={time_zone} />
          </Card>
        </Fragment>
      ))
    }
  </Loaded>
);

interface ListProps {
  url: string;
  /** The page that shows one statement. */
  detail: string;
  owner?: Column<Statement>[];
}

export const StatementList = ({ url, detail, owner = [] }: ListProps) => (
  <ListTable<Statement>
    label="Statements"
    rowId={(s) => s.id}
    url={url}
    interval={slow}
    empty={
      <Empty icon={Receipt} title="No statements">
        A statement is issued a few minutes after each month ends.
      </Empty>
    }
    columns={[
      { title: 'Month', cell: (s) => <a href={href(detail, { id: s.id })}>{monthName(s.month)}</a> },
      ...owner,
      { title: 'Issued', cell: (s) => <Time at={s.issued_at} /> },
      { title: 'Total', kind: 'numeric', cell: (s) => <strong>{money(s.total, s.currency)}</strong> },
    ]}
  />
);

function StatementPage({ api, parent }: { api: string; parent: [label: string, page: string] }) {
  const url = api + path`/statements/${useParams().id ?? ''}`;
  const query = useQuery<Statement>(url);
  return (
    <Page
      title={query.data ? `Statement for ${monthName(query.data.month)}` : 'Statement'}
      parent={parent}
      actions={query.data && <ExportCSV url={url} name={`statement-${query.data.tenant}-${query.data.month}`} />}
    >
      <Loaded query={query}>
        {(s) => (
          <>
            <FactsCard
              of={{
                'Total before tax': <strong>{money(s.total, s.currency)}</strong>,
                Tenant: s.tenant,
                ...(s.external_id && { 'External ID': s.external_id }),
                'Time zone': s.time_zone,
                Issued: <Time at={s.issued_at} />,
              }}
            />
            <Card title="Line items">
              <Lines {...s} zone={s.time_zone} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

export const TenantStatement = () => <StatementPage api="/api/console" parent={['Billing', 'billing']} />;

export const OperatorStatement = () => <StatementPage api={admin``} parent={['Statements', 'admin/statements']} />;

export function OperatorStatements() {
  const { tenant, month } = useParams();
  const url = withQuery(admin`/statements`, { tenant, month });
  // A deleted tenant has statements, but no current month.
  const exists = useQuery(tenant && !month ? admin`/tenants/${tenant}` : null).data !== undefined;
  return (
    <Page
      title="Statements"
      about="What each tenant owes for a month, before tax."
      actions={<ExportCSV url={url} name="statements" />}
    >
      <Card>
        <Filters>
          <Input name="tenant" label="Tenant" initial={tenant} />
          <Input name="month" label="Month" placeholder="YYYY-MM" initial={month} />
        </Filters>
        <StatementList
          url={url}
          detail="admin/statements/detail"
          owner={[
            { title: 'Tenant', cell: (s) => s.tenant },
            { title: 'External ID', cell: (s) => s.external_id ?? '–' },
          ]}
        />
      </Card>
      {tenant && exists && <CurrentCost url={admin`/tenants/${tenant}/cost`} />}
    </Page>
  );
}
