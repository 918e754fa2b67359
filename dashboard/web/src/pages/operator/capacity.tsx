// What a cell has sold and stored, compared with its capacity.
import { admin, type Cell, type Cluster } from '../../api/control';
import { mapQuery, slow, useQuery } from '../../api/query';
import { bytes, count, duration, plural, sentence } from '../../lib/format';
import { Dialog } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import { Card, Facts } from '../../ui/layout';
import { numeric, Table } from '../../ui/table';
import { Badge, Meter } from '../../ui/values';
import { Warning } from '../organization/rights';

interface CellTable {
  name: string;
  bytes: number;
  purge_overdue_seconds?: number;
}

// These two match the alert rules.
const diskWarningShare = 0.8;
const latePurgeSeconds = 3 * 3600;
const tablesShown = 8;

const useDatabase = ({ slug }: Cell) =>
  useQuery<{ bytes: number; tables: CellTable[] }>(admin`/cells/${slug}/database`, slow);
const overdue = (table: CellTable) => table.purge_overdue_seconds ?? 0;
const isLate = (table: CellTable) => overdue(table) > latePurgeSeconds;

const Share = ({ label, of, warnAbove = 1, text }: { label: string; of: number; warnAbove?: number; text: string }) => (
  <>
    <Meter label={label} share={of} tone={of > warnAbove ? 'warn' : 'info'} />
    <small>{text}</small>
  </>
);

export function committedRate({ committed_msgs_per_sec: rate, capacity_msgs_per_sec: capacity }: Cell) {
  return <Share label="Committed rate" of={rate / capacity} text={`${count(rate)} of ${count(capacity)} messages/s`} />;
}

function diskShare(label: string, size: number, disk?: number, warnAbove?: number) {
  if (!disk) return bytes(size);
  return <Share label={label} of={size / disk} warnAbove={warnAbove} text={`${bytes(size)} of ${bytes(disk)}`} />;
}

export function committedStorage(cell: Cell) {
  const unlimited = cell.unlimited_storage_clusters ?? 0;
  return (
    <>
      {diskShare('Committed storage', cell.committed_bytes ?? 0, cell.capacity_bytes)}{' '}
      {unlimited > 0 && <small>and {plural(unlimited, 'cluster')} without a limit</small>}
    </>
  );
}

export function DatabaseSize({ cell }: { cell: Cell }) {
  const { data, error } = useDatabase(cell);
  if (!data || error) return <span class="muted">{error ? 'Unknown' : 'Checking…'}</span>;
  return (
    <>
      {diskShare('Database size', data.bytes, cell.capacity_bytes, diskWarningShare)}{' '}
      {data.tables.some(isLate) && <Badge tone="warn">Purge is behind</Badge>}
    </>
  );
}

function oldestUnpurged(table?: CellTable) {
  if (table?.purge_overdue_seconds === undefined) return <span class="muted">–</span>;
  if (!overdue(table)) return 'None expired';
  return <Badge tone={isLate(table) ? 'warn' : 'neutral'}>Expired {duration(overdue(table))} ago</Badge>;
}

export function Capacity({ cell }: { cell: Cell }) {
  const database = useDatabase(cell);
  const measured = database.data?.tables.filter((t) => t.purge_overdue_seconds !== undefined);
  return (
    <>
      <Card title="Capacity" about="Committed amounts are the sums of the limits of the cell's clusters.">
        {cell.warning && <Notice tone="warn">{sentence(cell.warning)}.</Notice>}
        {!cell.capacity_bytes && (
          <Notice>Edit the cell and set its disk size, so that alerts can warn before the disk is full.</Notice>
        )}
        <Facts
          of={{
            'Committed rate': committedRate(cell),
            'Committed storage': committedStorage(cell),
            'Database size': <DatabaseSize cell={cell} />,
            'Oldest unpurged row': oldestUnpurged(measured?.sort((a, b) => overdue(b) - overdue(a))[0]),
          }}
        />
      </Card>
      <Card title="Tables" about="The largest, and those with expired rows. Statistics are purged once an hour.">
        <Table<CellTable>
          label="Tables"
          rowId={(t) => t.name}
          rows={mapQuery(database, ({ tables }) => tables.filter((t, i) => i < tablesShown || overdue(t) > 0))}
          columns={[
            { title: 'Table', cell: (t) => <code>{t.name}</code> },
            { title: 'Oldest unpurged row', cell: oldestUnpurged },
            numeric('Size with indexes', (t) => t.bytes, bytes),
          ]}
        />
      </Card>
    </>
  );
}

/** The result of a form that has created a cluster: its message, or a dialog with its warning. */
export function confirmPlacement({ warning }: Cluster, message: string) {
  if (!warning) return message;
  return (
    <Dialog title="Cluster created with a warning">
      <Warning text={warning} />
    </Dialog>
  );
}
