import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import type { List } from '../../api/control';
import { session } from '../../api/session';
import { href, navigate } from '../../lib/router';
import { FormDialog, Opens } from '../../ui/dialog';
import { Empty } from '../../ui/feedback';
import { Checkbox, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { actions, CursorPages, Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { EmailInput } from '../account/email';
import { FreshLoginDialog } from './fresh';

interface Owner {
  user_id: string;
  email: string;
  name: string;
  created_at: string;
}

/** `tenant` is the console API, or a tenant in the admin API. */
export function Owners({ tenant }: { tenant: string }) {
  const url = `${tenant}/owners`;
  const own = tenant === '/api/console';
  const Dialog = own ? FreshLoginDialog : FormDialog;
  const self = session.get().me?.user_id ?? '';
  async function remove(user: string) {
    await api.delete(`${url}/${user}`);
    if (own && user === self) navigate(href(''));
  }
  async function add(values: Values) {
    const { email } = await api.post<Owner>(url, { email: values.text('email') });
    if (values.has('hand_over')) await remove(self);
    return `${email} is now an owner`;
  }
  return (
    <Card
      title="Owners"
      about="Owners are admins of every cluster. They create and delete clusters, and can close the account."
      actions={
        <Opens label="Add owner">
          <AddOwner own={own} onSubmit={add} />
        </Opens>
      }
    >
      <CursorPages<List<Owner>> url={url} param="after" next={(page) => page.next}>
        {({ items }) => (
          <Table<Owner>
            label="Owners"
            rowId={(o) => o.user_id}
            rows={items}
            empty={<Empty title="No owner">Only operators can create or delete its clusters.</Empty>}
            columns={[
              {
                title: 'Owner',
                cell: (o) => (
                  <>
                    <strong>{o.email}</strong>
                    <small>{o.name}</small>
                  </>
                ),
              },
              { title: 'Since', cell: (o) => <Time at={o.created_at} /> },
              actions((o) =>
                own && items.length === 1 ? (
                  <small>The last owner cannot be removed.</small>
                ) : (
                  <Opens label="Remove" kind="danger">
                    <Dialog
                      title="Remove owner"
                      submit="Remove owner"
                      danger
                      onSubmit={() => remove(o.user_id).then(() => 'Owner removed')}
                    >
                      <p>
                        <strong>{o.email}</strong> stays an admin of each cluster until removed from its members. If you
                        use a billing role, they keep billing only with that role.
                      </p>
                    </Dialog>
                  </Opens>
                ),
              ),
            ]}
          />
        )}
      </CursorPages>
    </Card>
  );
}

function AddOwner({ own, onSubmit }: { own: boolean; onSubmit: (values: Values) => Promise<string> }) {
  const [handOver, setHandOver] = useState(false);
  const Dialog = own ? FreshLoginDialog : FormDialog;
  return (
    <Dialog title="Add an owner" submit={handOver ? 'Hand over ownership' : 'Add owner'} onSubmit={onSubmit}>
      <p>The new owner must have accepted an invitation to one of the clusters.</p>
      <EmailInput />
      {own && (
        <Checkbox
          name="hand_over"
          label="Hand over"
          hint="You stop being an owner, and stay an admin."
          onChange={setHandOver}
        />
      )}
    </Dialog>
  );
}
