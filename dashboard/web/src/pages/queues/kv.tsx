import { Database } from 'lucide-preact';
import { serverNow } from '../../api/http';
import { fetchEntry, fetchKeys, writeKey, type Entry, type Namespace } from '../../api/kv';
import { useQuery } from '../../api/query';
import { can } from '../../api/session';
import { bytes } from '../../lib/format';
import { indent } from '../../lib/json';
import { showName } from '../../lib/names';
import { href, useParams, withQuery } from '../../lib/router';
import { ConfirmButton, Dialog, editOrCreate, FormButton, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { AmountInput, Filters, Input, TextArea, type Values } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions, NoMatches, numeric } from '../../ui/table';
import { Code, Time } from '../../ui/values';

export function KeyValue() {
  const { namespace, prefix } = useParams();
  return (
    <CardPage
      title="Key-value store"
      about="State, counters and markers of finished steps. Held locks are in the namespace queen-locks."
      actions={<EditKey ns={namespace} />}
    >
      <Filters>
        <Input name="namespace" label="Namespace" placeholder="All" initial={namespace} />
        {namespace && <Input name="prefix" label="Key prefix" placeholder="All" initial={prefix} />}
      </Filters>
      {namespace ? <Keys ns={namespace} prefix={prefix} /> : <Namespaces />}
    </CardPage>
  );
}

const Namespaces = () => (
  <ListTable<Namespace>
    label="Namespaces"
    rowId={(n) => n.namespace}
    url="/api/v1/resources/kv/namespaces"
    field="namespaces"
    limit={null}
    empty={
      <Empty icon={Database} title="No keys yet" guide="/docs/guides/kv">
        Applications write them with <code>POST /api/v1/kv</code>, if the plan includes the key-value store.
      </Empty>
    }
    columns={[
      { title: 'Namespace', cell: ({ namespace }) => <a href={href('kv', { namespace })}>{namespace}</a> },
      numeric('Keys', (n) => n.keys),
      numeric('Size', (n) => n.bytes, bytes),
    ]}
  />
);

const Keys = ({ ns, prefix }: { ns: string; prefix?: string }) => (
  <ListTable<Entry>
    label="Keys"
    rowId={(e) => e.key}
    url={withQuery('keys', { namespace: ns, prefix })}
    fetcher={fetchKeys}
    field="rows"
    empty={<NoMatches />}
    columns={[
      { title: 'Key', cell: (e) => <code>{showName(e.key)}</code> },
      { title: 'Version', cell: (e) => e.version },
      { title: 'Updated', cell: (e) => <Time at={e.updatedAt} /> },
      { title: 'Expires', cell: (e) => <Time at={e.expiresAt} absent="Never" /> },
      actions((e) => (
        <>
          <Opens label="Inspect">
            <Inspect ns={ns} name={e.key} />
          </Opens>
          {can('producer') && <DeleteKey ns={ns} entry={e} />}
        </>
      )),
    ]}
  />
);

function Inspect({ ns, name }: { ns: string; name: string }) {
  const query = useQuery(withQuery('entry', { ns, key: name }), undefined, fetchEntry);
  return (
    <Dialog title={showName(name)} wide>
      <Loaded query={query}>
        {(entry) =>
          entry.value === undefined ? (
            <p>{entry.found ? 'Your role cannot read values.' : 'The key has expired or was deleted.'}</p>
          ) : (
            <div class="stack">
              <Code label="Value" text={indent(entry.value)} />
              <div class="row">
                <EditKey ns={ns} entry={entry} />
              </div>
            </div>
          )
        }
      </Loaded>
    </Dialog>
  );
}

/** Every write sets the expiry, so an empty field stands for the time that the entry has left. */
function readExpiry(values: Values, entry?: Entry) {
  const ttlSeconds = values.amount('ttl');
  if (typeof ttlSeconds === 'number') return { ttlSeconds };
  if (ttlSeconds === null || !entry?.expiresAt) return { forever: true };
  return { ttlSeconds: Math.max(1, Math.round((Date.parse(entry.expiresAt) - serverNow()) / 1000)) };
}

function EditKey({ ns, entry }: { ns?: string; entry?: Entry }) {
  async function save(values: Values) {
    values.json('value');
    const namespace = values.optional('ns') ?? ns ?? '';
    await writeKey(namespace, entry?.key ?? values.text('key'), entry, values.text('value'), readExpiry(values, entry));
    return 'Key saved';
  }
  const button = editOrCreate(entry ? showName(entry.key) : 'key', entry);
  return (
    <FormButton {...button} needs="producer" submit="Save key" onSubmit={save}>
      {!entry && (
        <div class="fields">
          <Input name="ns" label="Namespace" required initial={ns} />
          <Input name="key" label="Key" required />
        </div>
      )}
      <TextArea name="value" label="Value" required hint="Any JSON value, up to 64 KiB." initial={entry?.value} />
      <AmountInput
        name="ttl"
        kind="seconds"
        words={['never']}
        min={1}
        label="Expires in"
        required={!entry}
        placeholder={entry && 'Unchanged'}
        hint='For example 30 min, 7 d or "never".'
        initial={entry?.expiresAt === null ? 'never' : undefined}
      />
    </FormButton>
  );
}

const DeleteKey = ({ ns, entry }: { ns: string; entry: Entry }) => (
  <ConfirmButton
    label="Delete"
    title="Delete key"
    target={{ Namespace: ns, Key: entry.key }}
    count="1 key"
    typed={entry.key}
    run={() => writeKey(ns, entry.key, entry)}
    done="Key deleted"
  >
    Deleting a marker lets its step run again. Deleting a lock releases it.
  </ConfirmButton>
);
