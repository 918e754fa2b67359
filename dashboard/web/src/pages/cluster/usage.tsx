import { admin } from '../../api/control';
import { slow, useQuery } from '../../api/query';
import { bytes, count } from '../../lib/format';
import { href, useParams, withQuery } from '../../lib/router';
import { Chart, type Sample } from '../../ui/chart';
import { ExportCSV } from '../../ui/export';
import { Loaded, Notice } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { Card, Page, Segmented, Stat } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { numeric, type Column } from '../../ui/table';
import { Time } from '../../ui/values';

type Amount =
  | 'requests'
  | 'refusals'
  | 'messages_stored'
  | 'messages_delivered'
  | 'quota_messages'
  | 'bytes_in'
  | 'bytes_out'
  | 'retained_bytes'
  | 'kv_bytes';

interface Row extends Record<Amount, number> {
  /** RFC 3339 in the tenant's time zone. */
  start: string;
  tenant: string;
  cluster: string;
  key?: string;
  key_name?: string;
  op?: string;
}

const usageId = (r: Row) => [r.start, r.cluster, r.key, r.op];

interface Forecast {
  month: string;
  time_zone: string;
  used: number;
  allowance: number | null;
  forecast: number;
  exhausted_at: string | null;
}

const day = 86_400;

/** The length of a period, how many the API returns by default, and how much of a timestamp names one. */
const periods = {
  minute: { seconds: 60, shown: 60, digits: 16 },
  hour: { seconds: 3600, shown: 24, digits: 16 },
  day: { seconds: day, shown: 31, digits: 10 },
  month: { seconds: 30.44 * day, shown: 12, digits: 7 },
};
type Period = keyof typeof periods;

function usePeriod(fallback: Period): Period {
  const { group = '' } = useParams();
  return Object.hasOwn(periods, group) ? (group as Period) : fallback;
}

const charts: { title: string; series: string[]; amounts: Amount[] }[] = [
  { title: 'Messages', series: ['Stored', 'Delivered'], amounts: ['messages_stored', 'messages_delivered'] },
  { title: 'Requests', series: ['Served', 'Refused'], amounts: ['requests', 'refusals'] },
  { title: 'Bytes', series: ['Received', 'Sent'], amounts: ['bytes_in', 'bytes_out'] },
];

/** Numbers the calendar months, because a month of 31 days outlasts the average one. */
function monthOf(time: number): number {
  const date = new Date(time * 1000);
  return date.getFullYear() * 12 + date.getMonth();
}

/** One sample per period up to now. Periods without a row were idle. */
function samplesOf(rows: Row[], period: Period, amounts: Amount[]): Sample[] {
  const { seconds, shown } = periods[period];
  // Days and months are drawn at noon of their date, so that the axis names the same date in any browser.
  const timeOf = (r: Row) => Date.parse(seconds < day ? r.start : `${r.start.slice(0, 10)}T12:00`) / 1000;
  const now = Date.now() / 1000;
  const newest = rows.map(timeOf).at(-1) ?? now;
  const idle = period === 'month' ? monthOf(now - day / 2) - monthOf(newest) : Math.floor((now - newest) / seconds);
  const last = newest + seconds * Math.max(0, idle);
  return Array.from({ length: shown }, (_, i): Sample => {
    const time = last - (shown - 1 - i) * seconds;
    const row = rows.find((r) => Math.abs(timeOf(r) - time) < seconds / 2);
    return [row ? timeOf(row) : time, ...amounts.map((name) => row?.[name] ?? 0)];
  });
}

const columnsOf = (period: Period, ...labels: Column<Row>[]): Column<Row>[] => [
  { title: 'Period', cell: (r) => r.start.slice(0, periods[period].digits).replace('T', ' ') },
  ...labels,
  numeric('Requests', (r) => r.requests),
  numeric('Refusals', (r) => r.refusals),
  numeric('Stored', (r) => r.messages_stored),
  numeric('Delivered', (r) => r.messages_delivered),
  numeric('Quota', (r) => r.quota_messages),
  numeric('Received', (r) => r.bytes_in, bytes),
  numeric('Sent', (r) => r.bytes_out, bytes),
  numeric('Peak storage', (r) => r.retained_bytes, bytes),
  numeric('Peak KV', (r) => r.kv_bytes, bytes),
];

const Controls = ({ period, url }: { period: Period; url: string }) => (
  <>
    <Segmented
      param="group"
      value={period}
      options={{ minute: 'Minutes', hour: 'Hours', day: 'Days', month: 'Months' }}
    />
    <ExportCSV url={url} name="usage" />
  </>
);

const Allowance = ({ of: f }: { of: Forecast }) => (
  <>
    <dl class="stats">
      <Stat label="Messages this month" value={count(f.used)} note={`${f.month}, ${f.time_zone}`} />
      <Stat label="Forecast for the month" value={count(f.forecast)} note="At the rate of the last seven days" />
      <Stat label="Monthly allowance" value={f.allowance === null ? 'Unlimited' : count(f.allowance)} />
    </dl>
    {f.exhausted_at && (
      <Notice tone="warn">
        At this rate the allowance runs out on <Time at={f.exhausted_at} />.
      </Notice>
    )}
    {f.allowance !== null && f.used >= f.allowance && <Notice tone="warn">The allowance is used up.</Notice>}
  </>
);

export function ClusterUsage() {
  const period = usePeriod('day');
  const { by = '' } = useParams();
  const totals = withQuery('/api/console/usage', { group: period });
  const url = withQuery(totals, { by });
  const forecast = useQuery<Forecast>('/api/console/usage/forecast', slow);
  const history = useQuery<{ items: Row[] }>(totals, slow);
  const labels: Column<Row>[] = [];
  if (by.includes('op')) labels.push({ title: 'Operation', cell: (r) => r.op });
  if (by.includes('key'))
    labels.push({ title: 'Key', cell: (r) => (r.key ? `${r.key_name ?? ''} (${r.key})` : 'Tokens and storage') });
  return (
    <Page title="Usage" about="What this cluster has used." actions={<Controls period={period} url={url} />}>
      <Loaded query={forecast}>{(f) => <Allowance of={f} />}</Loaded>
      <Loaded query={history}>
        {({ items }) => (
          <div class="columns">
            {charts.map(({ title, series, amounts }) => (
              <Card key={title} title={`${title} per ${period}`}>
                <Chart label={title} series={series} samples={samplesOf(items, period, amounts)} bars />
              </Card>
            ))}
          </div>
        )}
      </Loaded>
      <Card
        title="Details"
        about="Periods follow the tenant's time zone."
        actions={<Segmented param="by" value={by} options={{ '': 'Total', op: 'By operation', key: 'By key' }} />}
      >
        <ListTable label="Usage" rowId={usageId} url={url} interval={slow} columns={columnsOf(period, ...labels)} />
      </Card>
    </Page>
  );
}

export function OperatorUsage() {
  const period = usePeriod('month');
  const { tenant, from, to } = useParams();
  const url = withQuery(admin`/usage`, { group: period, tenant, from, to });
  const columns = columnsOf(
    period,
    { title: 'Tenant', cell: (r) => r.tenant },
    { title: 'Cluster', cell: (r) => <a href={href('usage', { cluster: r.cluster })}>{r.cluster}</a> },
  );
  return (
    <Page
      title="Usage report"
      about="All clusters, each in its tenant's time zone."
      actions={<Controls period={period} url={url} />}
    >
      <Card>
        <Filters>
          <Input name="tenant" label="Tenant" initial={tenant} />
          <Input name="from" label="From" type="date" initial={from} />
          <Input name="to" label="Before" type="date" initial={to} />
        </Filters>
        <ListTable label="Usage" rowId={usageId} url={url} interval={slow} columns={columns} />
      </Card>
    </Page>
  );
}
