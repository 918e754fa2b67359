import { Route } from 'lucide-preact';
import { path } from '../../api/http';
import { useQuery } from '../../api/query';
import { groupLabel, type TraceEvent, type TraceName } from '../../api/queues';
import { indent, unescapeStrings } from '../../lib/json';
import { showName } from '../../lib/names';
import { href, useParams, withQuery } from '../../lib/router';
import { Empty, Loaded } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { numeric, OffsetPager, pageSize, Table, useOffset } from '../../ui/table';
import { Code, Time } from '../../ui/values';

export const MessageLink = ({ partition, id }: { partition: string; id: string }) => (
  <a href={href('messages/detail', { partition, id })}>
    <code>{showName(id)}</code>
  </a>
);

const NoTraces = () => (
  <Empty icon={Route} title="No trace events" guide="/docs/guides/job-tracing#record-trace-events">
    Consumers record them with <code>POST /api/v1/traces</code>, if the plan includes traces.
  </Empty>
);

export function Timeline({ events }: { events: TraceEvent[] }) {
  if (!events.length) return <NoTraces />;
  return (
    <ol class="timeline stack">
      {events.map((e) => (
        <li key={e.id}>
          <div class="row">
            <strong>{e.event_type}</strong>
            <small>
              <Time at={e.created_at} /> · {groupLabel(e.consumer_group)}
            </small>
            {e.partition_id && e.transaction_id && <MessageLink partition={e.partition_id} id={e.transaction_id} />}
          </div>
          {e.data_withheld ? (
            <small>Your role cannot read event data.</small>
          ) : (
            <Code label="Event data" text={indent(unescapeStrings(e.data))} />
          )}
        </li>
      ))}
    </ol>
  );
}

export function Traces() {
  const { name } = useParams();
  const offset = useOffset();
  const url = name ? path`/api/v1/traces/by-name/${name}` : '/api/v1/traces/names';
  const query = useQuery<{ total: number } & ({ traces: TraceEvent[] } | { trace_names: TraceName[] })>(
    withQuery(url, { limit: pageSize, offset }),
  );
  return (
    <CardPage title="Traces" about="Follow one piece of work across messages and queues.">
      <Filters>
        <Input name="name" label="Trace name" placeholder="All" initial={name} />
        <input type="hidden" name="offset" />
      </Filters>
      <Loaded query={query}>
        {(page) => (
          <>
            {'traces' in page ? (
              <Timeline events={page.traces} />
            ) : (
              <Table<TraceName>
                label="Traces"
                rowId={(t) => t.trace_name}
                rows={page.trace_names}
                empty={<NoTraces />}
                columns={[
                  { title: 'Name', cell: (t) => <a href={href('traces', { name: t.trace_name })}>{t.trace_name}</a> },
                  { title: 'Last event', cell: (t) => <Time at={t.last_seen} /> },
                  numeric('Events', (t) => t.trace_count),
                  numeric('Messages', (t) => t.message_count),
                ]}
              />
            )}
            <OffsetPager offset={offset} total={page.total} />
          </>
        )}
      </Loaded>
    </CardPage>
  );
}
