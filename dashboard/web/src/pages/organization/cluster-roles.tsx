import type { Invite } from '../../api/accounts';
import { api } from '../../api/client';
import { fields, saveShown } from '../../api/save';
import { session } from '../../api/session';
import { Confirm, ConfirmButton, FormButton, Opens } from '../../ui/dialog';
import { Choices, Select, type Values } from '../../ui/form';
import { EmailInput } from '../account/email';
import { linkResult, ResetPassword } from '../account/links';
import { RemovePerson } from './remove-person';
import { aboutPerson, type PersonCluster, type PersonProps } from './tenant-api';

const roles = {
  viewer: 'Sees queues, but no payloads',
  producer: 'Sees queues and pushes',
  consumer: 'Sees payloads and consumes',
  admin: 'Manages queues, keys and members',
};

/** `cluster` is the console API, or a cluster in the admin API. */
export function InviteButton({ cluster, slug, role }: { cluster: string; slug: string; role: string }) {
  async function invite(values: Values) {
    const body = { email: values.text('email'), role: values.text('role') };
    const { email, link } = await api.post<Invite>(`${cluster}/invites`, body);
    return link ? linkResult(email, link) : `${email} already has an account and was added`;
  }
  const button = role === 'admin' ? { label: 'Invite admin' } : ({ label: 'Invite member', kind: 'create' } as const);
  return (
    <FormButton {...button} title={`Invite a member to ${slug}`} submit="Invite" onSubmit={invite}>
      <EmailInput />
      <Select
        name="role"
        label="Role"
        initial={role}
        options={Object.fromEntries(
          Object.entries(roles).map(([name, about]) => [name, `${name}: ${about.toLowerCase()}`]),
        )}
      />
    </FormButton>
  );
}

/** What an admin of one cluster can do about a person. */
export function ClusterActions({
  cluster: { slug, roles: held, invite },
  ...props
}: PersonProps & { cluster: PersonCluster }) {
  const { email, user_id = '', owner } = props.person;
  const url = props.tenant.clusterUrl(slug);
  async function grant(values: Values) {
    const member = `${url}/members/${user_id}`;
    await saveShown({
      url: member,
      read: () => api.get(member, undefined, slug),
      opened: { roles: held },
      shown: fields('roles'),
      write: (version) => api.patch(member, { roles: values.checked('roles') }, version, slug),
    });
    return 'Roles saved';
  }
  return (
    <>
      {invite && (
        <ConfirmButton
          label="Withdraw"
          {...aboutPerson(props, slug)}
          count="1 invitation"
          run={() => api.delete(`${url}/invites/${invite.id}`, slug)}
          done="Invitation withdrawn"
        >
          The link stops working.
        </ConfirmButton>
      )}
      {held.length > 0 && (!owner || session.get().me?.is_operator) && (
        <>
          <Opens label="Roles">
            <Confirm title="Change roles" submit="Save" harmless {...aboutPerson(props, slug)} onSubmit={grant}>
              <Choices name="roles" legend="Roles" options={roles} initial={held} />
            </Confirm>
          </Opens>
          <ResetPassword url={`${url}/members/${user_id}`} email={email} cluster={slug} />
          <Opens label="Remove from cluster" kind="danger">
            <RemovePerson {...props} cluster={slug} />
          </Opens>
        </>
      )}
    </>
  );
}
