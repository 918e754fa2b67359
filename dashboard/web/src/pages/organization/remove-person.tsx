import { api } from '../../api/client';
import type { ApiKey } from '../../api/control';
import { path } from '../../api/http';
import { useQuery } from '../../api/query';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { href, navigate, withQuery } from '../../lib/router';
import { Confirm } from '../../ui/dialog';
import { Checkbox, type Values } from '../../ui/form';
import { Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { keyColumns, LastUsedNote } from '../cluster/keys';
import { aboutPerson, type Person, type PersonProps } from './tenant-api';

const keysOf = (clusters: Person['clusters']) =>
  clusters.flatMap(({ slug, keys = [] }) => keys.map((key) => ({ ...key, slug })));

/** Removes a person from one cluster or, without `cluster`, from the whole organization. */
export function RemovePerson({ cluster, ...props }: PersonProps & { cluster?: string }) {
  const { tenant, person } = props;
  const personUrl = tenant.url + path`/people/${person.email}`;
  const { data, error } = useQuery<Person>(personUrl);
  const clusters = data?.clusters.filter((c) => !cluster || c.slug === cluster) ?? [];
  const keys = keysOf(clusters);
  const webhooks = clusters.flatMap(({ slug, webhooks = [] }) => webhooks.map((hook) => ({ ...hook, slug })));
  async function remove(values: Values) {
    const revoke_keys = values.optional('revoke_keys');
    const url = cluster ? tenant.clusterUrl(cluster) + path`/members/${person.email}` : personUrl;
    const choices = { revoke_keys, disable_webhooks: values.optional('disable_webhooks') };
    const removed = await api.delete<Partial<Person> & { keys?: ApiKey[] }>(withQuery(url, choices), cluster);
    const count = (removed.keys ?? keysOf(removed.clusters ?? [])).length;
    if (person.user_id === session.get().me?.user_id) navigate(href('', { cluster: undefined }));
    else if (cluster && count && !revoke_keys) navigate(href('keys', { cluster, creator: person.email }));
    return `${person.email} removed${count ? `, ${plural(count, 'key')} ${revoke_keys ? 'revoked' : 'still valid'}` : ''}`;
  }
  const affects = [plural(clusters.length, 'cluster'), !cluster && clusters.map((c) => c.slug).join(', ')];
  return (
    <Confirm
      title={cluster ? 'Remove from cluster' : 'Remove everywhere'}
      {...aboutPerson(props, cluster)}
      count={{ data: data && affects.filter(Boolean).join(': '), error }}
      typed={cluster && person.email}
      wide={person.clusters.some((c) => c.key_count) || webhooks.length > 0}
      onSubmit={remove}
    >
      <p>
        {cluster
          ? 'They lose access to this cluster, and keep any roles on other clusters.'
          : 'They lose all their roles and invitations, and any ownership and billing access.'}{' '}
        {data &&
          (keys.length
            ? 'They created these API keys, and may still have the secrets.'
            : 'They created no API key that is still valid.')}
      </p>
      {keys.length > 0 && (
        <>
          <Table<(typeof keys)[number]>
            label="Keys of this person"
            rows={keys}
            rowId={(k) => k.id}
            columns={[
              ...keyColumns,
              { title: 'Cluster', cell: (k) => k.slug },
              { title: 'Last used', cell: (k) => <Time at={k.last_used_at} /> },
            ]}
          />
          <LastUsedNote />
          <Checkbox
            name="revoke_keys"
            value="true"
            label={`Revoke ${plural(keys.length, 'key')} now`}
            hint="Applications that use them lose access. Otherwise the keys keep working, and you can rotate them next."
          />
        </>
      )}
      {webhooks.length > 0 && (
        <>
          <p>They created or changed these webhooks, and may control their receivers.</p>
          <Table<(typeof webhooks)[number]>
            label="Webhooks of this person"
            rows={webhooks}
            rowId={(w) => w.id}
            columns={[
              { title: 'URL', kind: 'wrap', cell: (w) => w.url },
              { title: 'Cluster', cell: (w) => w.slug },
            ]}
          />
          <Checkbox
            name="disable_webhooks"
            value="true"
            label={`Disable ${plural(webhooks.length, 'webhook')} now`}
            hint="Otherwise they keep receiving the cluster's events."
          />
        </>
      )}
    </Confirm>
  );
}
