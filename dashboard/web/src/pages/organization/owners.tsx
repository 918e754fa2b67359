import { api } from '../../api/client';
import { path } from '../../api/http';
import { session } from '../../api/session';
import { Confirm, ConfirmButton, Opens } from '../../ui/dialog';
import { Checkbox, type Values } from '../../ui/form';
import { aboutPerson, type PersonProps } from './tenant-api';

export function OwnershipButton(props: PersonProps) {
  const { url } = props.tenant;
  const { email, owner } = props.person;
  const { me } = session.get();
  const end = () => api.delete(url + path`/owners/${email}`);
  async function add(values: Values) {
    await api.post(`${url}/owners`, { email, hand_over: values.has('hand_over') || undefined });
    return `${email} is now an owner`;
  }
  return owner ? (
    <ConfirmButton label="End ownership" {...aboutPerson(props)} run={end} done="Ownership ended">
      They stay an admin of every cluster. If you use a billing role, they keep billing only with that role.
    </ConfirmButton>
  ) : (
    <Opens label="Make owner">
      <Confirm title="Make owner" harmless {...aboutPerson(props)} onSubmit={add}>
        <p>Owners are admins of every cluster. They create and delete clusters, and can close the account.</p>
        {!me?.is_operator && (
          <Checkbox name="hand_over" label="Hand over" hint="You stop being an owner, and stay an admin." />
        )}
      </Confirm>
    </Opens>
  );
}
