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
  const issuers = data?.issuers ?? [];
  const { me } = session.get();
  const mayDisableIssuers = tenant.operating || !cluster || (me?.tenant_admin ?? me?.is_operator);
  async function remove(values: Values) {
    const revoke_keys = values.optional('revoke_keys');
    const url = cluster ? tenant.clusterUrl(cluster) + path`/members/${person.email}` : personUrl;
    const disable_issuers = values.optional('disable_issuers');
    const choices = { revoke_keys, disable_webhooks: values.optional('disable_webhooks'), disable_issuers };
    const removed = await api.delete<Partial<Person> & { keys?: ApiKey[] }>(withQuery(url, choices), cluster);
    const count = (removed.keys ?? keysOf(removed.clusters ?? [])).length;
    if (person.user_id === me?.user_id) navigate(href('', { cluster: undefined }));
    else if (cluster && count && !revoke_keys) navigate(href('keys', { cluster, creator: person.email }));
    const issuerCount = removed.issuers?.length;
    const outcome = [
      `${person.email} removed`,
      count && `${plural(count, 'key')} ${revoke_keys ? 'revoked' : 'still valid'}`,
      issuerCount && `${plural(issuerCount, 'issuer')} ${disable_issuers ? 'disabled' : 'still active'}`,
    ];
    return outcome.filter(Boolean).join(', ');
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
      {issuers.length > 0 && (
        <>
          <p>They created or changed these token issuers, and may still be able to get their tokens.</p>
          <Table<(typeof issuers)[number]>
            label="Issuers of this person"
            rows={issuers}
            rowId={(i) => i.name}
            columns={[{ title: 'Issuer', cell: (i) => i.name }]}
          />
          {mayDisableIssuers ? (
            <Checkbox
              name="disable_issuers"
              value="true"
              label={`Disable ${plural(issuers.length, 'issuer')} now`}
              hint="All their tokens stop working, on every cluster. Otherwise, check their rules under Settings."
            />
          ) : (
            <p>Ask an admin of all clusters to check their rules, or to disable them.</p>
          )}
        </>
      )}
    </Confirm>
  );
}
