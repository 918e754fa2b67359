import { api } from '../../api/client';
import { admin, type Broker, type Cell, type List } from '../../api/control';
import { pausesOf, switches, useCellMaintenance, type Maintenance } from '../../api/maintenance';
import { live, mapQuery, slow, useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { count, plural, sentence, sum } from '../../lib/format';
import { useParams } from '../../lib/router';
import { ConfirmButton, editOrCreate, FormButton } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, Input, Select, TextArea, type Values } from '../../ui/form';
import { Card, FactsCard, Page } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { actions, numeric, Table } from '../../ui/table';
import { Badge, Status } from '../../ui/values';
import { Capacity, committedRate, committedStorage, DatabaseSize } from './capacity';
import { ClusterList } from './clusters';
import { cellClasses, DeleteResource, ResourceLink, SlugInput } from './resource';

export function Cells() {
  return (
    <Card
      id="admin/cells"
      title="Cells"
      about="A cell is a pool of brokers on one PostgreSQL database."
      actions={<EditCell />}
    >
      <SearchList<Cell>
        label="Cells"
        rowId={(c) => c.slug}
        url={admin`/cells`}
        columns={[
          {
            title: 'Cell',
            cell: (c) => <ResourceLink kind="cell" id={c.slug} />,
            note: (c) => `${sentence(c.class)} ${c.region ?? ''}`,
          },
          { title: 'Status', cell: (c) => <LiveStatus cell={c} /> },
          { title: 'Brokers', cell: (c) => <Health cell={c.slug} /> },
          { title: 'Committed rate', cell: committedRate },
          { title: 'Committed storage', cell: committedStorage },
          { title: 'Database size', cell: (c) => <DatabaseSize cell={c} /> },
          numeric('Clusters', (c) => c.clusters),
        ]}
      />
    </Card>
  );
}

/** A cell that is active but has paused operations shows only those. */
export function CellStatus({ status, maintenance }: { status: string; maintenance?: Maintenance }) {
  const pauses = pausesOf(maintenance);
  return (
    <span class="row">
      {(status !== 'active' || !pauses.length) && <Status of={status} />}
      {pauses.map(({ label }) => (
        <Badge key={label} tone="bad">
          {label}
        </Badge>
      ))}
    </span>
  );
}

const LiveStatus = ({ cell }: { cell: Cell }) => (
  <CellStatus status={cell.status} maintenance={useCellMaintenance(cell.slug).data} />
);

function Health({ cell }: { cell: string }) {
  const { data, error } = useQuery<List<Broker>>(admin`/cells/${cell}/brokers`, slow);
  if (error)
    return (
      <>
        <Badge tone="bad">Unknown</Badge>
        <small>{error.message}</small>
      </>
    );
  if (!data) return <span class="muted">Checking…</span>;
  const ready = data.items.filter((b) => b.state === 'ready').length;
  const problem = data.items.find((b) => ['database_down', 'wrong_database'].includes(b.state))?.error;
  const spooled = sum(data.items, (b) => b.spool_pending ?? 0);
  return (
    <>
      <Badge tone={!ready ? 'bad' : ready < data.items.length ? 'warn' : 'good'}>
        {ready} of {data.items.length} ready
      </Badge>{' '}
      {spooled > 0 && <Badge tone="warn">{count(spooled)} spooled</Badge>}
      {problem && <small>{sentence(problem)}</small>}
    </>
  );
}

const defaultCapacity = 10_000;

function EditCell({ cell }: { cell?: Cell }) {
  async function save(values: Values) {
    const body = {
      ...Object.fromEntries(values),
      base_url: values.list('base_url').join(','),
      capacity_msgs_per_sec: values.number('capacity_msgs_per_sec') ?? defaultCapacity,
      capacity_bytes: values.number('capacity_bytes') ?? 0,
    };
    await (cell ? patchShown(admin`/cells/${cell.slug}`, cell, body) : api.post(admin`/cells`, body));
    return 'Cell saved';
  }
  return (
    <FormButton {...editOrCreate(cell?.slug ?? 'cell', cell)} onSubmit={save}>
      {!cell && <SlugInput />}
      <TextArea
        name="base_url"
        label="Broker addresses"
        rows={3}
        required
        hint="One per line: http://host:port, or dns+http://host:port for every address of a name."
        initial={cell?.base_url.replaceAll(',', '\n')}
      />
      <div class="fields">
        <Select name="class" label="Class" options={cellClasses} initial={cell?.class} />
        <Input name="region" label="Region" initial={cell?.region} />
        <Select
          name="status"
          label="Status"
          hint="Only active cells get new clusters."
          options={{ active: 'Active', draining: 'Draining', dead: 'Dead' }}
          initial={cell?.status}
        />
        <AmountInput
          name="capacity_msgs_per_sec"
          label="Capacity (messages/s)"
          kind="rate"
          min={1}
          hint="Weighs the cell in placement."
          placeholder={String(defaultCapacity)}
          initial={cell?.capacity_msgs_per_sec}
        />
        <AmountInput
          name="capacity_bytes"
          label="Disk size"
          kind="bytes"
          hint="Space for the database, without WAL."
          placeholder="Unknown"
          initial={cell?.capacity_bytes}
        />
      </div>
    </FormButton>
  );
}

export function CellDetail() {
  const { id = '' } = useParams();
  const url = admin`/cells/${id}`;
  const query = useQuery<Cell>(url);
  return (
    <Page
      title={id}
      parent={['System', 'admin/system']}
      actions={
        query.data && (
          <>
            <EditCell cell={query.data} />
            <DeleteResource kind="cell" id={id}>
              Only a cell without clusters can be deleted. Its brokers keep running.
            </DeleteResource>
          </>
        )
      }
    >
      <Loaded query={query}>
        {(c) => (
          <>
            <FactsCard
              of={{
                Status: <LiveStatus cell={c} />,
                Class: sentence(c.class),
                Region: c.region,
                'Database id': c.database_id,
              }}
            />
            <Brokers url={`${url}/brokers`} />
            <Capacity cell={c} />
            <Switches url={`${url}/maintenance`} cell={c} />
            <Card title="Clusters">
              <ClusterList filter={{ cell: id }} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

const known = (n: number | null) => (n === null ? 'Unknown' : count(n));

function Brokers({ url }: { url: string }) {
  return (
    <Card title="Brokers" about="As this gateway sees them. Figures cover all tenants of the cell.">
      <Table<Broker>
        label="Brokers"
        rowId={(b) => b.address}
        rows={mapQuery(useQuery<List<Broker>>(url, live), (list) => list.items)}
        columns={[
          { title: 'Address', cell: (b) => <code>{b.address}</code> },
          { title: 'State', kind: 'wrap', cell: (b) => <Status of={b.state} />, note: (b) => b.error },
          { title: 'Spool depth', kind: 'numeric', cell: (b) => known(b.spool_pending) },
          { title: 'Spool failures', kind: 'numeric', cell: (b) => known(b.spool_failed) },
          numeric('Ejections', (b) => b.ejections),
        ]}
      />
    </Card>
  );
}

function Switches({ url, cell }: { url: string; cell: Cell }) {
  const query = useQuery<Maintenance>(url, slow);
  return (
    <Card title="Maintenance" about="Affects every cluster of the cell.">
      <Table<(typeof switches)[number] & { paused?: boolean }>
        label="Maintenance"
        rowId={(s) => s.name}
        rows={mapQuery(query, (state) => switches.map((s) => ({ ...s, paused: state[s.name] })))}
        columns={[
          { title: 'Operation', cell: (s) => <strong>{sentence(s.noun)}</strong> },
          { title: 'State', cell: (s) => <Status of={s.paused ? 'paused' : 'active'} /> },
          { title: 'While paused', kind: 'wrap', cell: (s) => s.effect },
          actions(({ name, noun, effect, paused }) => (
            <ConfirmButton
              target={{ Cell: cell.slug }}
              count={plural(cell.clusters, 'cluster')}
              harmless={paused}
              label={`${paused ? 'Resume' : 'Pause'} ${noun}`}
              run={() => api.put(url, { [name]: !paused })}
              done={`${sentence(noun)} ${paused ? 'resumed' : 'paused'}`}
            >
              {!paused && effect} This affects every cluster of the cell.
            </ConfirmButton>
          )),
        ]}
      />
    </Card>
  );
}
