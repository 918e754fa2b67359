import { api } from '../../api/client';
import { admin, listAll, type Cell } from '../../api/control';
import { live, useQuery } from '../../api/query';
import { bytes, count, sentence } from '../../lib/format';
import { href, navigate } from '../../lib/router';
import { Confirm, ConfirmButton, FormDialog } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { AmountInput, Checkbox, Select, type Values } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions } from '../../ui/table';
import { Meter, Status, Time } from '../../ui/values';

interface Move {
  id: string;
  kind: 'move' | 'export' | 'import';
  cluster: string;
  from?: string;
  to?: string;
  state: string;
  progress: number;
  bytes_copied: number;
  pause_ms: number | null;
  error?: string;
  waiting_for?: string;
  created_at: string;
}

interface MovePlan {
  from: string;
  to: string;
  bytes: number;
  pause_ms: number;
}

export function Moves() {
  return (
    <CardPage title="Moves" about="Clusters that move to another cell, and exports and imports.">
      <ListTable<Move>
        label="Moves"
        rowId={(m) => m.id}
        url={admin`/moves`}
        interval={live}
        empty={
          <Empty title="No moves yet">
            Open a <a href={href('admin/clusters')}>cluster</a> and choose Move.
          </Empty>
        }
        columns={[
          {
            title: 'Cluster',
            cell: (m) => <strong>{m.cluster}</strong>,
            note: (m) => [sentence(m.kind), m.from && `from ${m.from}`, m.to && `to ${m.to}`].filter(Boolean).join(' '),
          },
          {
            title: 'State',
            kind: 'wrap',
            cell: (m) => <Status of={m.state} />,
            note: (m) => m.error ?? m.waiting_for,
          },
          {
            title: 'Progress',
            cell: (m) => <Meter label="Progress" share={m.progress} />,
            note: (m) => `${bytes(m.bytes_copied)} copied`,
          },
          { title: 'Pause', kind: 'numeric', cell: (m) => (m.pause_ms === null ? '–' : `${count(m.pause_ms)} ms`) },
          { title: 'Started', cell: (m) => <Time at={m.created_at} /> },
          actions(
            (m) =>
              (m.state === 'queued' || m.state === 'copying') && (
                <ConfirmButton
                  label="Cancel job"
                  dismiss="Keep job"
                  target={{ Cluster: m.cluster }}
                  count={`1 ${m.kind}`}
                  run={() => api.post(admin`/moves/${m.id}/cancel`)}
                  done="Job cancelled"
                >
                  The cluster stays as it is, and what was copied is deleted.
                </ConfirmButton>
              ),
          ),
        ]}
      />
    </CardPage>
  );
}

/** Checks a move, and shows its plan before starting it. */
export function MoveDialog({ cluster, from }: { cluster: string; from: string }) {
  const url = admin`/clusters/${cluster}/move`;
  async function review(values: Values) {
    const request = {
      cell: values.text('cell'),
      max_bytes_per_sec: values.number('max_bytes_per_sec'),
      max_pause_ms: values.number('max_pause_ms'),
      force: values.has('force'),
    };
    const plan = await api.post<MovePlan>(`${url}/plan`, request);
    async function start() {
      await api.post(url, request);
      navigate(href('admin/moves'));
      return 'Move started';
    }
    return (
      <Confirm
        title="Start move"
        target={{ Cluster: cluster, From: plan.from, To: plan.to }}
        count={`1 cluster of ${bytes(plan.bytes)}`}
        onSubmit={start}
      >
        <p>Estimated pause: {count(plan.pause_ms)} ms.</p>
        <Notice tone="warn">Messages in ephemeral queues are lost. Everything else comes along.</Notice>
      </Confirm>
    );
  }
  return (
    <FormDialog title={`Move ${cluster}`} submit="Check move" onSubmit={review}>
      <Loaded query={useQuery(admin`/cells`, undefined, listAll<Cell>)}>
        {(cells) => (
          <Select
            name="cell"
            label="Target cell"
            required
            hint="The cluster keeps serving while it is copied, and pauses once at the end."
            options={{
              '': 'Select a cell',
              ...Object.fromEntries(
                cells.filter((c) => c.status === 'active' && c.slug !== from).map((c) => [c.slug, c.slug]),
              ),
            }}
          />
        )}
      </Loaded>
      <div class="fields">
        <AmountInput name="max_bytes_per_sec" label="Copy per second" kind="bytes" min={1024} placeholder="64MiB" />
        <AmountInput name="max_pause_ms" label="Maximum pause" kind="milliseconds" min={100} placeholder="10s" />
      </div>
      <Checkbox name="force" label="Ignore the cell's class and capacity" />
    </FormDialog>
  );
}
