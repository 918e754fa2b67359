import { api } from '../../api/client';
import { admin, type Key } from '../../api/control';
import { FormButton } from '../../ui/dialog';
import { Choices, Input, type Values } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { actions } from '../../ui/table';
import { ExpiryInput, keyColumns, Revoke, Secret } from '../cluster/keys';

const url = admin`/operator-keys`;

const scopes = {
  plans: 'Edit plans',
  tenants: 'Tenants and token issuers',
  clusters: 'Clusters, overrides and API keys',
  cells: 'Cells and maintenance',
  users: 'Users, members and invitations',
  audit: 'Read the audit log',
  usage: 'Read usage',
};

async function create(values: Values) {
  const { key = '', scopes } = await api.post<Key>(url, {
    name: values.text('name'),
    scopes: values.checked('scopes'),
    expires_at: values.optional('expires_at'),
  });
  const example = admin`/${scopes.find((scope) => scope !== 'usage') ?? 'status'}`;
  return <Secret secret={key} command={`curl -sS -H "Authorization: Bearer ${key}" '${location.origin}${example}'`} />;
}

export function OperatorKeys() {
  return (
    <CardPage
      title="Operator keys"
      about="Credentials for queenctl and for scripts that use the admin API."
      actions={
        <FormButton label="New key" kind="create" title="New operator key" submit="Create key" onSubmit={create}>
          <Input name="name" label="Name" required />
          <Choices name="scopes" legend="Scopes" options={scopes} />
          <ExpiryInput />
        </FormButton>
      }
    >
      <SearchList<Key>
        label="Operator keys"
        rowId={(k) => k.id}
        url={url}
        columns={[...keyColumns, actions((k) => k.status === 'active' && <Revoke url={url} of={k} />)]}
      />
    </CardPage>
  );
}
