import { api } from '../../api/client';
import { useQuery } from '../../api/query';
import { fields, saveShown } from '../../api/save';
import { plural } from '../../lib/format';
import { ConfirmButton } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { aboutPerson, type PersonProps, type TenantApi } from './tenant-api';

interface Role {
  enabled: boolean;
  members: string[];
  admins: string[];
}

export function BillingButton(props: PersonProps) {
  const { email, billing } = props.person;
  const url = `${props.tenant.url}/billing-role`;
  async function toggle() {
    const members = (all: string[] = []) => [...all.filter((member) => member !== email), ...(billing ? [] : [email])];
    await saveShown({
      url,
      opened: await api.get<Role>(url),
      write: (version, role) => api.put(url, { enabled: true, members: members(role?.members) }, version),
    });
  }
  return (
    <ConfirmButton
      label={billing ? 'End billing access' : 'Give billing access'}
      harmless={!billing}
      {...aboutPerson(props)}
      run={toggle}
      done={billing ? 'Billing role removed' : 'Billing role given'}
    >
      Billing access covers costs, statements, plans and payment details. Everyone else keeps what they have, and from
      now on only the billing role decides who has it besides the owners.
    </ConfirmButton>
  );
}

/** Says how the list's people get billing access, and switches between the two rules. */
export function BillingRule({ tenant }: { tenant: TenantApi }) {
  const url = `${tenant.url}/billing-role`;
  function show(role: Role) {
    const next = role.enabled ? role.admins : role.members;
    const toggle = () =>
      saveShown({
        url,
        opened: role,
        shown: fields('enabled', 'members', 'admins'),
        write: (version) => api.put(url, { enabled: !role.enabled }, version),
      });
    return (
      <div class="pager row">
        <small>
          Billing is open to the owners and to{' '}
          {role.enabled ? 'those with the billing role' : 'the admins of every cluster'}.
        </small>
        <ConfirmButton
          label={role.enabled ? 'Stop using the billing role' : 'Use a billing role'}
          harmless={!role.enabled}
          scope="organization"
          target={{ Organization: tenant.slug }}
          count={plural(new Set([...role.members, ...next]).size, 'member')}
          frame={tenant.frame}
          run={toggle}
          done="Billing access changed"
        >
          {next.length ? `The owners and ${next.join(', ')}` : 'Only the owners'} will have access,{' '}
          {role.enabled ? 'as admins of every cluster' : 'whichever clusters you add or delete'}.
        </ConfirmButton>
      </div>
    );
  }
  return <Loaded query={useQuery<Role>(url)}>{show}</Loaded>;
}
