import { admin, type List } from '../../api/control';
import { limitOf } from '../../api/limits';
import { maintenanceInterval, pausesOf, type Maintenance } from '../../api/maintenance';
import { useQuery } from '../../api/query';
import { bytes, count, plural, sentence, sum } from '../../lib/format';
import { href, useParams, withQuery } from '../../lib/router';
import { Chart, type Sample } from '../../ui/chart';
import { Empty, Loaded } from '../../ui/feedback';
import { Findings, type Finding } from '../../ui/findings';
import { Card, Page, Segmented, Stat } from '../../ui/layout';
import { actions, numeric, Table, type Column, type TableProps } from '../../ui/table';
import { Time, TimeNote } from '../../ui/values';
import { CellStatus } from './cells';
import { ChangePlanButton } from './change-plan';
import { linkOf, textOf, toneOf, type ClusterFinding } from './findings';
import { resourceHref, ResourceLink } from './resource';

type Traffic = Record<'requests' | 'refusals' | 'messages_stored' | 'messages_delivered' | 'storage_bytes', number>;

interface ClusterActivity extends Traffic {
  cluster: string;
  tenant: string;
  plan: string;
  cause?: { code: string; limit?: string; last_at: string };
}

interface CellActivity extends Traffic {
  cell: string;
  status: string;
  maintenance?: Maintenance;
}

interface Activity {
  from: string;
  to: string;
  by_traffic: ClusterActivity[];
  by_storage: ClusterActivity[];
  by_refusals: ClusterActivity[];
  cells: CellActivity[];
  /** Only if it was asked for. */
  points?: { at: string; requests: number; refusals: number }[];
}

interface Webhook {
  id: string;
  url: string;
  active: boolean;
  failing_since?: string;
}

const windows = { '5m': '5 min', '1h': '1 h', '24h': '24 h' };
const findingsShown = 8;
const requestSeries = ['Served', 'Refused'];

export function OperatorOverview() {
  const { window = '5m' } = useParams();
  const query = useQuery<Activity>(withQuery(admin`/activity`, { window }), maintenanceInterval);
  return (
    <Page
      title="Service overview"
      about={
        <>
          Who is busy or throttled, since <Time at={query.data?.from} absent="…" />.
        </>
      }
      actions={<Segmented param="window" value={window} options={windows} />}
    >
      <Loaded query={query}>
        {(activity) => (
          <>
            <Attention cells={activity.cells} />
            <Rankings {...activity} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

const causeOf = ({ cause }: ClusterActivity) =>
  cause?.limit ? `${sentence(limitOf({ name: cause.limit }).label)} limit` : cause && sentence(cause.code);

/** The name of the main cause, if it is one of the limits that plans have. */
const planLimitOf = ({ cause }: ClusterActivity) => limitOf({ name: cause?.limit ?? '' }).name;

/** The rest of a webhook's URL may be a secret. */
const hostOf = (url: string) => /\/\/(?:[^/?#]*@)?([^/?#]*)/.exec(url)?.[1] ?? '';

function Attention({ cells }: Pick<Activity, 'cells'>) {
  const query = useQuery<List<ClusterFinding>>(
    withQuery(admin`/findings`, { limit: findingsShown }),
    maintenanceInterval,
  );
  const webhooks = useQuery<List<Webhook>>(admin`/webhooks`, maintenanceInterval).data?.items ?? [];
  const found = [...cellFindings(cells)];
  for (const { id, url } of webhooks.filter((w) => w.active && w.failing_since))
    found.push([
      'bad',
      `The operator webhook ${id.slice(0, 8)} to ${hostOf(url)} is failing`,
      href('admin/webhooks/detail', { id }),
    ]);
  for (const f of query.data?.items ?? []) found.push([toneOf(f), `${f.cluster}: ${textOf(f)}`, linkOf(f)]);
  if (query.data?.next) found.push(['warn', 'There are more findings. Show all', href('admin/findings')]);
  return (
    <Findings
      query={query}
      found={found}
      allClear="Every cell responds, nothing is paused, and the last check found no problem in any cluster."
    />
  );
}

function* cellFindings(cells: CellActivity[]): Generator<Finding> {
  for (const { cell, status, maintenance } of cells) {
    const link = resourceHref({ kind: 'cell', id: cell });
    if (!maintenance && status !== 'dead') yield ['bad', `Cell ${cell} does not respond`, link];
    if (maintenance?.problem) yield ['bad', `Cell ${cell}: ${maintenance.problem}`, link];
    for (const { label } of pausesOf(maintenance)) yield ['bad', `${label} on cell ${cell}`, link];
  }
}

const clusterColumn: Column<ClusterActivity> = {
  title: 'Cluster',
  cell: (c) => <ResourceLink kind="cluster" id={c.cluster} />,
  note: (c) => `Tenant ${c.tenant}`,
};

const storage = numeric<Traffic>('Peak storage', (t) => t.storage_bytes, bytes);

const refusedColumns: Column<ClusterActivity>[] = [
  clusterColumn,
  { title: 'Plan', cell: (c) => c.plan },
  {
    title: 'Main cause',
    cell: (c) => (
      <>
        <a href={href('admin/refusals', { of: c.cluster, refused_by: planLimitOf(c) })}>{causeOf(c) ?? 'Unknown'}</a>
        <TimeNote label="Last on" at={c.cause?.last_at} />
      </>
    ),
  },
  numeric('Refused', (c) => c.refusals),
  numeric('Served', (c) => c.requests),
  actions((c) => <ChangePlanButton cluster={c.cluster} />),
];

const Ranking = ({ empty, ...table }: Omit<TableProps<ClusterActivity>, 'rowId'> & { empty: string }) => (
  <Card title={table.label}>
    <Table {...table} rowId={(c) => c.cluster} empty={<Empty title={empty} />} />
  </Card>
);

/** It has a request of its own, so that the rankings need not wait for the points of many clusters. */
function Requests() {
  const { window = '5m' } = useParams();
  const period = window === '24h' ? 'hour' : 'minute';
  const query = useQuery<Activity>(withQuery(admin`/activity`, { window, points: 'true' }), maintenanceInterval);
  return (
    <Card title="Requests" about={`Of all clusters, per ${period}. The last ${period} is not over yet.`}>
      <Loaded query={query}>
        {({ points = [] }) => {
          const served = sum(points, (p) => p.requests);
          const refused = sum(points, (p) => p.refusals);
          return (
            <Chart
              label={`Requests per ${period}`}
              summary={`${count(served)} served and ${count(refused)} refused.`}
              series={requestSeries}
              samples={points.map((p): Sample => [Date.parse(p.at) / 1000, p.requests, p.refusals])}
              bars
            />
          );
        }}
      </Loaded>
    </Card>
  );
}

function Rankings({ from, to, cells, ...top }: Activity) {
  const seconds = (Date.parse(to) - Date.parse(from)) / 1000;
  const perSecond = (n: number) => (n > 0 && n / seconds < 0.1 ? '< 0.1' : count(n / seconds));
  const rates: Column<Traffic>[] = [
    numeric('Requests/s', (t) => t.requests, perSecond),
    numeric('Pushed/s', (t) => t.messages_stored, perSecond),
    numeric('Delivered/s', (t) => t.messages_delivered, perSecond),
  ];
  const total = (amount: keyof Traffic) => sum(cells, (c) => c[amount]);
  const usage = href('admin/usage', { group: 'hour' });
  return (
    <>
      <dl class="stats">
        <Stat label="Requests" value={perSecond(total('requests'))} note="per second, on average" link={usage} />
        <Stat label="Pushed" value={perSecond(total('messages_stored'))} note="messages per second" link={usage} />
        <Stat label="Refused" value={count(total('refusals'))} note="requests" link={href('admin/refusals')} />
        <Stat
          label="Storage"
          value={bytes(total('storage_bytes'))}
          note={`on ${plural(cells.length, 'cell')}`}
          link={href('admin/cells')}
        />
      </dl>
      <Requests />
      <Ranking label="Most refused" rows={top.by_refusals} columns={refusedColumns} empty="No refusals" />
      <div class="columns">
        <Ranking label="Busiest" rows={top.by_traffic} columns={[clusterColumn, ...rates]} empty="No traffic" />
        <Ranking label="Largest" rows={top.by_storage} columns={[clusterColumn, storage]} empty="Nothing stored" />
      </div>
      <Card title="Traffic per cell">
        <Table<CellActivity>
          label="Cells"
          rowId={(c) => c.cell}
          rows={cells}
          columns={[
            { title: 'Cell', cell: (c) => <ResourceLink kind="cell" id={c.cell} /> },
            { title: 'Status', cell: (c) => <CellStatus status={c.status} maintenance={c.maintenance} /> },
            ...rates,
            numeric('Refused', (c) => c.refusals),
            storage,
          ]}
        />
      </Card>
    </>
  );
}
