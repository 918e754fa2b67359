import type { User } from '../../api/accounts';
import { api } from '../../api/client';
import { admin } from '../../api/control';
import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { href, useParams } from '../../lib/router';
import { ConfirmButton, editOrCreate, FormButton } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { Checkbox, Input, type Values } from '../../ui/form';
import { Card, FactsCard, Page } from '../../ui/layout';
import { ListTable, SearchList } from '../../ui/list';
import { Table } from '../../ui/table';
import { Badge, Time } from '../../ui/values';
import { sessionColumns } from '../account/account';
import { EmailInput } from '../account/email';
import { linkResult, ResetPassword } from '../account/links';
import { TwoFactorRule } from '../organization/two-factor';
import { DeleteResource, ResourceLink } from './resource';

export function UserList() {
  return (
    <Page title="Users" about="Everyone who can log in." actions={<EditUser />}>
      <Card>
        <SearchList<User>
          label="Users"
          rowId={(u) => u.id}
          url={admin`/users`}
          columns={[
            {
              title: 'User',
              cell: (u) => (
                <>
                  <ResourceLink kind="user" id={u.email} /> {u.is_operator && <Badge tone="info">Operator</Badge>}
                  <small>{u.name}</small>
                </>
              ),
            },
            { title: 'Tenant', cell: (u) => u.tenant_slug ?? '–' },
            { title: 'Two-factor', cell: (u) => (u.totp_enabled ? 'On' : 'Off') },
            { title: 'Last login', cell: (u) => <Time at={u.last_login_at} absent="Never" /> },
          ]}
        />
      </Card>
      <TwoFactorRule />
    </Page>
  );
}

function EditUser({ user }: { user?: User }) {
  async function save(values: Values) {
    const body = {
      email: user ? undefined : values.text('email'),
      reclaim_email: values.has('reclaim_email') || undefined,
      tenant: values.optional('tenant'),
      name: user?.name ? values.text('name') : values.optional('name'),
      is_operator: values.has('is_operator'),
    };
    const { email, link } = await (user
      ? patchShown(admin`/users/${user.id}`, user, body)
      : api.post<User>(admin`/users`, body));
    return link ? linkResult(email, link) : 'User saved';
  }
  return (
    <FormButton {...editOrCreate('user', user)} onSubmit={save}>
      {!user && <EmailInput />}
      <Input name="name" label="Name" required={!!user?.name} initial={user?.name} />
      {!user && <Input name="tenant" label="Tenant" hint="The tenant's slug. An operator needs none." />}
      <Checkbox
        name="is_operator"
        label="Operator"
        hint="Has full access to every tenant, including payloads."
        initial={user?.is_operator}
      />
      {!user && (
        <Checkbox
          name="reclaim_email"
          label="Reclaim the address"
          hint="Deletes an account that a tenant admin may have registered without the owner of the address."
        />
      )}
    </FormButton>
  );
}

export function UserDetail() {
  const { id = '' } = useParams();
  const url = admin`/users/${id}`;
  const query = useQuery<User>(url);
  const user = query.data;
  return (
    <Page
      title={id}
      parent={['Users', 'admin/users']}
      about={user?.name}
      actions={
        user && (
          <>
            <EditUser user={user} />
            <ResetPassword url={url} email={user.email} />
            {user.totp_enabled && (
              <ConfirmButton
                target={{ User: user.email }}
                count="1 user"
                label="Reset two-factor"
                run={() => api.post(`${url}/mfa-reset`)}
                done="Two-factor authentication is off"
              >
                They are logged out, and can then log in without a code.
              </ConfirmButton>
            )}
            <DeleteResource kind="user" id={id}>
              This permanently deletes the account and ends its sessions.
            </DeleteResource>
          </>
        )
      }
    >
      <Loaded query={query}>
        {(u) => (
          <>
            <FactsCard
              of={{
                Tenant: u.tenant_slug && <ResourceLink kind="tenant" id={u.tenant_slug} />,
                'Two-factor': u.totp_enabled ? 'On' : 'Off',
                'Single sign-on': u.sso_linked ? 'Linked' : 'Not linked',
                'Last login': <Time at={u.last_login_at} absent="Never" />,
              }}
            />
            <Card title="Roles" actions={u.is_operator && <Badge tone="info">Operator</Badge>}>
              <Table
                label="Roles"
                rowId={(r) => [r.cluster_slug, r.role]}
                rows={u.roles}
                empty={
                  <Empty title="No cluster roles">
                    {u.is_operator ? 'Operators are admins of every cluster.' : "Grant one on a cluster's People page."}
                  </Empty>
                }
                columns={[
                  {
                    title: 'Cluster',
                    cell: (r) => <a href={href('people', { cluster: r.cluster_slug })}>{r.cluster_slug}</a>,
                  },
                  { title: 'Role', cell: (r) => <Badge>{r.role}</Badge> },
                ]}
              />
            </Card>
            <Card
              title="Sessions"
              actions={
                <ConfirmButton
                  target={{ User: u.email }}
                  count="All sessions of 1 user"
                  label="End all sessions"
                  run={() => api.post(`${url}/sessions/revoke`)}
                  done="Sessions ended"
                >
                  They are logged out everywhere.
                </ConfirmButton>
              }
            >
              <ListTable label="Sessions" rowId={(s) => s.id} url={`${url}/sessions`} columns={sessionColumns} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
