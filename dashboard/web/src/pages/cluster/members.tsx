import type { Invite, Member } from '../../api/accounts';
import { api } from '../../api/client';
import { session } from '../../api/session';
import { Action, FormDialog, Opens } from '../../ui/dialog';
import { Choices, Select, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { ListTable, SearchList } from '../../ui/list';
import { actions } from '../../ui/table';
import { Badge, Badges, Time } from '../../ui/values';
import { EmailInput, readNewEmail } from '../account/email';
import { linkResult, ResetPassword } from '../account/links';
import { RemoveMember } from './remove-member';

const base = '/api/console';

const roles = {
  viewer: 'Sees queues, but no payloads',
  producer: 'Sees queues and pushes',
  consumer: 'Sees payloads and consumes',
  admin: 'Manages queues, keys and members',
};

/** `cluster` is the console API, or a cluster in the admin API. */
export function InviteDialog({ cluster, role }: { cluster: string; role: string }) {
  async function invite(values: Values) {
    const body = { email: readNewEmail(values), role: values.text('role') };
    const { email, link } = await api.post<Invite>(`${cluster}/invites`, body);
    return link ? linkResult(email, link) : `${email} already has an account and was added`;
  }
  return (
    <FormDialog title="Invite a member" submit="Invite" onSubmit={invite}>
      <EmailInput />
      <Select
        name="role"
        label="Role"
        initial={role}
        options={Object.fromEntries(
          Object.entries(roles).map(([name, about]) => [name, `${name}: ${about.toLowerCase()}`]),
        )}
      />
    </FormDialog>
  );
}

export function Members() {
  return (
    <Page
      title="Members"
      about="People who can open this cluster in the dashboard."
      actions={
        <Opens label="Invite member" kind="create">
          <InviteDialog cluster={base} role="viewer" />
        </Opens>
      }
    >
      <Card>
        <SearchList<Member>
          label="Members"
          rowId={(m) => m.user_id}
          url={`${base}/members`}
          columns={[
            {
              title: 'Member',
              cell: (m) => (
                <>
                  <strong>{m.email}</strong>
                  <small>{m.name}</small>
                </>
              ),
            },
            { title: 'Roles', cell: (m) => <Badges of={m.owner ? ['owner', ...m.roles] : m.roles} /> },
            { title: 'Two-factor', cell: (m) => (m.totp_enabled ? 'On' : 'Off') },
            { title: 'Last login', cell: (m) => <Time at={m.last_login_at} absent="Never" /> },
            actions((m) => (!m.owner || session.get().me?.is_operator) && <MemberActions member={m} />),
          ]}
        />
      </Card>
      <Card title="Pending invitations">
        <ListTable<Invite>
          label="Pending invitations"
          rowId={(i) => i.id}
          url={`${base}/invites`}
          columns={[
            { title: 'Email', cell: (i) => i.email },
            { title: 'Role', cell: (i) => <Badge>{i.role}</Badge> },
            { title: 'Expires', cell: (i) => <Time at={i.expires_at} /> },
            actions((i) => (
              <Action label="Withdraw" run={() => api.delete(`${base}/invites/${i.id}`)} done="Invitation withdrawn">
                The link for {i.email} stops working.
              </Action>
            )),
          ]}
        />
      </Card>
    </Page>
  );
}

function MemberActions({ member }: { member: Member }) {
  const { email } = member;
  const url = `${base}/members/${member.user_id}`;
  const grant = (values: Values) =>
    api.post(`${base}/members`, { email, roles: values.checked('roles') }).then(() => 'Roles saved');
  return (
    <>
      <Opens label="Roles">
        <FormDialog title={email} submit="Save" onSubmit={grant}>
          <Choices name="roles" legend="Roles" options={roles} initial={member.roles} />
        </FormDialog>
      </Opens>
      <ResetPassword url={url} email={email} />
      <Opens label="Remove" kind="danger">
        <RemoveMember member={member} />
      </Opens>
    </>
  );
}
