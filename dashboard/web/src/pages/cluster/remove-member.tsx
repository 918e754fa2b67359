import type { Member } from '../../api/accounts';
import { api } from '../../api/client';
import type { ApiKey, List } from '../../api/control';
import { useQuery } from '../../api/query';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { href, navigate, withQuery } from '../../lib/router';
import { ConfirmDialog } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { Checkbox, type Values } from '../../ui/form';
import { Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { keyColumns } from './keys';

export function RemoveMember({ member: { user_id, email } }: { member: Member }) {
  async function remove(values: Values) {
    const revoke_keys = values.optional('revoke_keys');
    const url = withQuery(`/api/console/members/${user_id}`, { revoke_keys });
    const { keys = [] } = await api.delete<{ keys?: ApiKey[] }>(url);
    if (!keys.length) return 'Member removed';
    if (!revoke_keys && user_id !== session.get().me?.user_id) navigate(href('keys', { creator: email }));
    return `Member removed, ${plural(keys.length, 'key')} ${revoke_keys ? 'revoked' : 'still valid'}`;
  }
  return (
    <ConfirmDialog title="Remove member" name={email} wide notice={<KeysOf user={user_id} />} onSubmit={remove}>
      They lose access to this cluster.
    </ConfirmDialog>
  );
}

async function loadValidKeys(creator: string, signal: AbortSignal) {
  const load = (status: string) =>
    api.get<List<ApiKey>>(withQuery('/api/console/keys', { creator, status, limit: 1000 }), signal);
  return (await Promise.all(['active', 'pending'].map(load))).flatMap((page) => page.items);
}

const KeysOf = ({ user }: { user: string }) => (
  <Loaded query={useQuery(user, undefined, loadValidKeys)}>
    {(keys) =>
      keys.length ? (
        <>
          <p>They created these API keys, and may still have the secrets.</p>
          <Table<ApiKey>
            label="Keys of this member"
            rowId={(k) => k.id}
            rows={keys}
            columns={[...keyColumns, { title: 'Last used', cell: (k) => <Time at={k.last_used_at} /> }]}
          />
          <Checkbox
            name="revoke_keys"
            value="true"
            label="Revoke these keys now"
            hint="Applications that use them lose access. Otherwise the keys keep working, and you can rotate them next."
          />
        </>
      ) : (
        <p>None of the cluster's valid API keys was created by them.</p>
      )
    }
  </Loaded>
);
