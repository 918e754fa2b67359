import { api } from '../../api/client';
import { path } from '../../api/http';
import { live, slow, useQuery } from '../../api/query';
import { can } from '../../api/session';
import { bytes, count, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { here, href, navigate, useParams, withQuery } from '../../lib/router';
import { ConfirmButton } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { Card, FactsCard, CardPage, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { linked, numeric, pageSize, SearchTable } from '../../ui/table';
import { Time } from '../../ui/values';
import { QueueLink } from './list';

interface StreamQuery {
  query_id: string;
  name: string;
  source_queue: string;
  sink_queue: string;
  config_hash: string;
  state_keys: number;
  state_bytes: number;
  last_write_at: string | null;
}

type StatePartition = Record<'partition_id' | 'partition' | 'queue', string>;

/** `value` is JSON text. */
type StateRow = Record<'key' | 'value' | 'updated_at', string>;

async function loadQueries(url: string, signal: AbortSignal) {
  const limit = 1000;
  const all: StreamQuery[] = [];
  for (;;) {
    const page = await api.get<{ queries: StreamQuery[] }>(withQuery(url, { limit, offset: all.length }), signal);
    all.push(...page.queries);
    if (page.queries.length < limit) return all;
  }
}

const useQueries = (name?: string) => useQuery(withQuery('/streams/v1/queries', { name }), slow, loadQueries);

/** State is read with POST, so the parameters of the URL become the body. */
function readState<T>(url: string) {
  const { pathname, searchParams } = new URL(url, location.origin);
  return api.post<T>(pathname, { ...Object.fromEntries(searchParams), limit: pageSize });
}

export function Streams() {
  return (
    <CardPage title="Streams" about="Queries that read a queue, keep state and write results exactly once.">
      <SearchTable<StreamQuery>
        label="Queries"
        rowId={(q) => q.query_id}
        rows={useQueries()}
        text={(q) => `${q.name} ${q.source_queue} ${q.sink_queue}`}
        empty={
          <Empty title="No stream queries yet" guide="/docs/guides/streams">
            A query appears when its runner first starts.
          </Empty>
        }
        columns={[
          linked('Query', 'name', ({ name }) => href('streams/detail', { name })),
          { title: 'Source', cell: (q) => q.source_queue },
          { title: 'Sink', cell: (q) => q.sink_queue || '–' },
          numeric('State keys', (q) => q.state_keys),
          numeric('State size', (q) => q.state_bytes, bytes),
          { title: 'Last write', cell: (q) => <Time at={q.last_write_at} /> },
        ]}
      />
    </CardPage>
  );
}

export function StreamDetail() {
  const { name = '' } = useParams();
  const queries = useQueries(name);
  const found = queries.data?.find((q) => q.name === name);
  const deletion = found && (
    <ConfirmButton
      label="Delete"
      title="Delete query"
      target={{ Query: name }}
      count={plural(found.state_keys, 'state key')}
      typed={name}
      run={() => api.delete(path`/streams/v1/queries/${name}`).then(() => navigate(href('streams')))}
      done="Query deleted"
    >
      This deletes the query and all its state. Its runners fail until they restart. Its consumer group stays.
    </ConfirmButton>
  );
  return (
    <Page title={name} parent={['Streams', 'streams']} actions={can('admin') && deletion}>
      <Loaded query={queries}>
        {() => (found ? <Details query={found} /> : <Empty title="This query does not exist" />)}
      </Loaded>
    </Page>
  );
}

function Details({ query }: { query: StreamQuery }) {
  const { partition_id, partition = '' } = useParams();
  const { query_id } = query;
  return (
    <>
      <FactsCard
        of={{
          Source: <QueueLink queue={query.source_queue} />,
          Sink: query.sink_queue ? <QueueLink queue={query.sink_queue} /> : '–',
          'Configuration hash': query.config_hash,
          'State keys': count(query.state_keys),
          'State size': bytes(query.state_bytes),
        }}
      />
      {!can('consumer') ? (
        <Empty title="Reading state needs the consumer or admin role" />
      ) : partition_id ? (
        <Card
          title={`State in ${partition}`}
          actions={<a href={href('streams/detail', { name: query.name })}>All partitions</a>}
        >
          <State url={withQuery('/streams/v1/state/get', { query_id, partition_id })} />
        </Card>
      ) : (
        <Card title="Partitions with state">
          <Partitions url={withQuery('/streams/v1/state/partitions', { query_id })} />
        </Card>
      )}
    </>
  );
}

function Partitions({ url }: { url: string }) {
  return (
    <ListTable<StatePartition>
      label="Partitions"
      rowId={(p) => p.partition_id}
      url={url}
      fetcher={readState}
      interval={slow}
      field="partitions"
      columns={[
        linked('Partition', 'partition', ({ partition_id, partition }) => here({ partition_id, partition })),
        { title: 'Queue', cell: (p) => showName(p.queue) },
      ]}
    />
  );
}

const maxShownLength = 2000;
const shorten = (text: string) => (text.length > maxShownLength ? `${text.slice(0, maxShownLength)}…` : text);

function State({ url }: { url: string }) {
  return (
    <ListTable<StateRow>
      label="State"
      rowId={(r) => r.key}
      url={url}
      fetcher={readState}
      interval={live}
      field="rows"
      columns={[
        // Quoting shows the control character that SDKs put between the parts of a key.
        { title: 'Key', kind: 'wrap', cell: (r) => <code>{JSON.stringify(r.key)}</code> },
        { title: 'Value', kind: 'wrap', cell: (r) => <code>{shorten(r.value)}</code> },
        { title: 'Updated', cell: (r) => <Time at={r.updated_at} /> },
      ]}
    />
  );
}
