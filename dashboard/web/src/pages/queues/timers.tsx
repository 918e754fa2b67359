import { AlarmClock } from 'lucide-preact';
import { useEffect, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { live, mapQuery, slow, useQuery } from '../../api/query';
import type { Payload } from '../../api/queues';
import { saveShown } from '../../api/save';
import { count, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, setParams, useParams, withQuery } from '../../lib/router';
import { ConfirmButton, Dialog, FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { AmountInput, Filters, Input, TextArea, type Values } from '../../ui/form';
import { Card, Facts } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions, linked, numeric, SearchTable } from '../../ui/table';
import { Time } from '../../ui/values';
import { PayloadView } from './payload';
import { HeadersField, readHeaders } from './push';
import { Unmatched } from './unmatched';

interface Timer {
  queue: string;
  timerKey: string;
  partition: string;
  txn: string;
  messageId: string;
  deliverAt: string;
  updatedAt: string;
}

const toBase64 = (text: string) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));
const fromBase64 = (text: string) => new TextDecoder().decode(Uint8Array.from(atob(text), (c) => c.charCodeAt(0)));
const urlOf = (timer: Pick<Timer, 'queue' | 'timerKey'>) => path`/api/v1/timers/${timer.queue}/${timer.timerKey}`;

interface TimerQueue {
  queue: string;
  timers: number;
  more: boolean;
}

/** The queues that have timers. If there is only one, it is opened, unless the user is typing. */
function TimerQueues() {
  const query = useQuery<{ queues: TimerQueue[] }>('/api/v1/resources/timers', slow);
  const only = query.data?.queues.length === 1 ? query.data.queues[0]?.queue : undefined;
  useEffect(() => {
    // A new address would close the dialog in which someone is writing a schedule.
    if (only && !document.querySelector('dialog, main input:focus')) setParams({ queue: only });
  }, [only]);
  return (
    <SearchTable<TimerQueue>
      label="Queues with timers"
      rowId={(q) => q.queue}
      rows={mapQuery(query, (list) => list.queues)}
      empty={
        <Empty icon={AlarmClock} title="No pending timers" guide="/docs/guides/delayed-jobs#timers">
          A timer is listed until it fires or is cancelled.
        </Empty>
      }
      columns={[
        linked('Queue', 'queue', ({ queue }) => href('timers', { queue })),
        { ...numeric('Pending timers', (q) => q.timers), cell: (q) => count(q.timers) + (q.more ? '+' : '') },
      ]}
    />
  );
}

export function Timers() {
  const { queue, prefix } = useParams();
  return (
    <Card
      id="timers"
      title="Timers"
      about="Messages that will be pushed at a later time."
      actions={<Schedule queue={queue} />}
    >
      <Filters>
        <Input name="queue" label="Queue" placeholder="All" initial={queue} />
        {queue && <Input name="prefix" label="Key prefix" placeholder="All" initial={prefix} />}
      </Filters>
      {queue ? <Pending key={queue} queue={queue} prefix={prefix} /> : <TimerQueues />}
    </Card>
  );
}

async function cancel(timer: Timer) {
  const { ok } = await api.delete<{ ok: boolean }>(urlOf(timer));
  if (!ok) throw new Error('This timer is no longer pending. It may have fired.');
}

function Pending({ queue, prefix }: { queue: string; prefix?: string }) {
  const url = path`/api/v1/timers/${queue}`;
  const matching = useQuery<{ count: number }>(prefix ? withQuery(url, { mode: 'count', prefix }) : null, live);
  return (
    <>
      {matching.data && <Notice>{plural(matching.data.count, 'timer')} with this prefix</Notice>}
      <ListTable<Timer>
        label="Timers"
        rowId={(t) => t.timerKey}
        url={withQuery(url, { prefix })}
        interval={live}
        field="rows"
        empty={
          <Unmatched>
            <Empty
              icon={AlarmClock}
              title={`No pending timers ${prefix ? 'with this prefix ' : ''}in ${showName(queue)}`}
            >
              <a href={href('timers')}>Show the queues that have timers</a>
            </Empty>
          </Unmatched>
        }
        columns={[
          { title: 'Key', cell: (t) => <code>{showName(t.timerKey)}</code> },
          { title: 'Partition', cell: (t) => showName(t.partition) },
          { title: 'Due', cell: (t) => <Time at={t.deliverAt} /> },
          actions((t) => (
            <>
              <Opens label="Inspect">
                <Inspect timer={t} />
              </Opens>
              <ConfirmButton
                label="Cancel timer"
                needs="producer"
                dismiss="Keep timer"
                target={{ Queue: queue, Timer: t.timerKey }}
                count="1 timer"
                run={() => cancel(t)}
                done="Timer cancelled"
              >
                Its message will not be pushed.
              </ConfirmButton>
            </>
          )),
        ]}
      />
    </>
  );
}

function Inspect({ timer }: { timer: Timer }) {
  const query = useQuery<{ found: false } | (Timer & Payload & { found: true; payload?: string })>(urlOf(timer));
  return (
    <Dialog title="Timer" wide>
      <Loaded query={query}>
        {(t) =>
          t.found ? (
            <>
              <Facts
                of={{
                  Key: <code>{showName(t.timerKey)}</code>,
                  Scheduled: <Time at={t.updatedAt} />,
                  Due: <Time at={t.deliverAt} />,
                  'Transaction ID': <code>{t.txn}</code>,
                  'Message ID': <code>{t.messageId}</code>,
                }}
              />
              <PayloadView of={{ ...t, data: fromBase64(t.payload ?? '') }} />
            </>
          ) : (
            <Notice>This timer has fired or was cancelled.</Notice>
          )
        }
      </Loaded>
    </Dialog>
  );
}

/** `opened` is when the form was opened. It is part of the transaction ID, by which the server recognizes a repeat. */
async function schedule(values: Values, opened: number) {
  values.json('payload'); // only validates: the text is sent as typed
  const operation = {
    op: 'schedule',
    queue: values.text('queue'),
    timerKey: values.text('timerKey'),
    partition: values.optional('partition'),
    delayMs: 1000 * (values.number('delay') ?? 0),
    txn: `${values.text('timerKey')}@${opened}`,
    payload: toBase64(values.text('payload')),
    headers: readHeaders(values),
  };
  const url = urlOf(operation);
  await saveShown({
    url,
    read: () => api.get<{ found: boolean }>(url).then((timer) => (timer.found ? timer : undefined)),
    nameField: 'timerKey',
    write: (expect) => api.post('/api/v1/timers', { operations: [{ ...operation, expect }] }),
  });
  setParams({ queue: operation.queue });
  return 'Timer scheduled';
}

const Schedule = ({ queue }: { queue?: string }) => (
  <Opens label="New timer" kind="create" needs="producer">
    <NewTimer queue={queue} />
  </Opens>
);

function NewTimer({ queue }: { queue?: string }) {
  const [opened] = useState(Date.now);
  return (
    <FormDialog title="New timer" submit="Schedule" onSubmit={(values) => schedule(values, opened)}>
      <div class="fields">
        <Input name="queue" label="Queue" required initial={queue} />
        <Input name="partition" label="Partition" placeholder="Default" />
        <Input name="timerKey" label="Key" required />
        <AmountInput name="delay" label="Delay" kind="seconds" required initial={60} />
      </div>
      <TextArea name="payload" label="Payload" required initial="{}" />
      <HeadersField />
    </FormDialog>
  );
}
