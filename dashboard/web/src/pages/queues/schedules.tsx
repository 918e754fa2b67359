import { CalendarClock } from 'lucide-preact';
import { useRef } from 'preact/hooks';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { live, useQuery } from '../../api/query';
import { fields, saveShown } from '../../api/save';
import type { Schedule } from '../../api/schedules';
import { can, standalone } from '../../api/session';
import { sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { ConfirmButton, Dialog, FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { Input, TextArea, type Values } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions } from '../../ui/table';
import { Badge, Status, Time } from '../../ui/values';
import { PayloadView } from './payload';
import { withPayload } from './push';
import { Timers } from './timers';

const tones = { pushed: 'good', retrying: 'warn', skipped: 'bad' } as const;
const urlOf = (name: string) => path`/api/v1/schedules/${name}`;

export const SchedulesAndTimers = () => (
  <Page title={standalone ? 'Timers' : 'Schedules and timers'}>
    {!standalone && <Schedules />}
    <Timers />
  </Page>
);

function Schedules() {
  return (
    <Card
      title="Schedules"
      about="Messages that are pushed at each tick of a cron expression."
      actions={
        <Opens label="New schedule" kind="create" needs="admin">
          <Editor />
        </Opens>
      }
    >
      <ListTable<Schedule>
        label="Schedules"
        rowId={(s) => s.name}
        url="/api/v1/schedules"
        interval={live}
        field="schedules"
        empty={
          <Empty icon={CalendarClock} title="No schedules" guide="/docs/guides/schedules">
            A schedule starts recurring work, such as a nightly report.
          </Empty>
        }
        columns={[
          { title: 'Name', cell: (s) => <code>{showName(s.name)}</code> },
          { title: 'Queue', cell: (s) => showName(s.queue) },
          { title: 'Cron', cell: (s) => <code>{s.cron}</code>, note: (s) => s.timezone },
          { title: 'Next', cell: (s) => (s.paused ? <Status of="paused" /> : <Time at={s.nextTimes[0]} />) },
          { title: 'Last result', cell: (s) => <LastResult of={s} /> },
          actions((s) => <Actions of={s} />),
        ]}
      />
    </Card>
  );
}

function LastResult({ of: { lastResult } }: { of: Schedule }) {
  if (!lastResult) return <Time />;
  return (
    <>
      <Badge tone={tones[lastResult.status]}>{sentence(lastResult.status)}</Badge> <Time at={lastResult.tick} />
      {lastResult.error && <small>{sentence(lastResult.error)}</small>}
    </>
  );
}

function Actions({ of: { name, queue, paused } }: { of: Schedule }) {
  const url = urlOf(name);
  const subject = { needs: 'admin', target: { Schedule: name, Queue: queue }, count: '1 schedule' } as const;
  const [toggle, done] = paused ? ['resume', 'Schedule resumed'] : ['pause', 'Schedule paused'];
  return (
    <>
      <Opens label={can('admin') ? 'Edit' : 'Inspect'}>
        <Details name={name} />
      </Opens>
      <ConfirmButton label="Run now" {...subject} harmless run={() => api.postOnce(`${url}/run`)} done="Message pushed">
        It pushes its message once, now. Its ticks stay as they are.
      </ConfirmButton>
      <ConfirmButton
        label={sentence(toggle)}
        {...subject}
        harmless
        run={() => api.post(`${url}/${toggle}`)}
        done={done}
      >
        {paused ? 'It continues with its next tick.' : 'Its ticks are skipped until you resume it.'}
      </ConfirmButton>
      <ConfirmButton label="Delete" {...subject} run={() => api.delete(url)} done="Schedule deleted">
        It will push no more messages.
      </ConfirmButton>
    </>
  );
}

function Details({ name }: { name: string }) {
  const query = useQuery<Schedule>(urlOf(name));
  // A failed save reloads the page's data, but the editor's fields keep what was loaded first.
  const opened = useRef<Schedule>();
  opened.current ??= query.data;
  if (opened.current && can('admin')) return <Editor of={opened.current} />;
  return (
    <Dialog title="Schedule" wide>
      <Loaded query={query}>
        {(s) => (
          <>
            <Facts of={{ Partition: showName(s.partition), 'Next times': <NextTimes of={s} /> }} />
            <PayloadView of={s} />
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

const NextTimes = ({ of }: { of: Schedule }) => (
  <>
    {of.paused && <Status of="paused" />}
    {of.nextTimes.map((at) => (
      <div key={at}>
        <Time at={at} />
      </div>
    ))}
  </>
);

function Editor({ of }: { of?: Schedule }) {
  async function save(values: Values) {
    const url = urlOf(of?.name ?? values.text('name'));
    const config = {
      queue: values.text('queue'),
      partition: values.optional('partition'),
      cron: values.text('cron'),
      timezone: values.optional('timezone'),
    };
    await saveShown({
      url,
      opened: of,
      shown: fields(...Object.keys(config), 'data'),
      nameField: 'name',
      write: (expect) => api.put(url, withPayload(values, { ...config, expect })),
    });
    return 'Schedule saved';
  }
  return (
    <FormDialog title={of ? `Edit ${showName(of.name)}` : 'New schedule'} submit="Save" onSubmit={save}>
      {!of && <Input name="name" label="Name" required />}
      <div class="fields">
        <Input name="queue" label="Queue" required initial={of?.queue} />
        <Input name="partition" label="Partition" placeholder="Default" initial={of?.partition} />
        <Input name="cron" label="Cron" required hint="Minute, hour, day, month, weekday" initial={of?.cron} />
        <Input
          name="timezone"
          label="Time zone"
          placeholder="UTC"
          hint="Such as Europe/Berlin"
          initial={of?.timezone}
        />
      </div>
      <TextArea name="payload" label="Payload" required initial={of ? of.data : '{}'} />
      {of && <Facts of={{ 'Next times': <NextTimes of={of} /> }} />}
    </FormDialog>
  );
}
