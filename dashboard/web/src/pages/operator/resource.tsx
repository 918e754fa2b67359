// Controls that several kinds of admin resource share.
import type { RenderableProps } from 'preact';
import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { admin } from '../../api/control';
import { fields, saveShown } from '../../api/save';
import { plural, sentence } from '../../lib/format';
import { href, navigate } from '../../lib/router';
import { Confirm, Opens } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import { Input, Select, type Values } from '../../ui/form';
import { Time } from '../../ui/values';
import { deletionPreview, UndoDeletion } from '../organization/deletion';
import { useRightsPreview } from '../organization/rights';

interface Resource {
  kind: 'plan' | 'tenant' | 'cluster' | 'cell' | 'user';
  id: string;
  /** How many clusters a tenant has. */
  clusters?: number;
}

const identify = ({ kind, id, clusters }: Resource) => ({
  target: { [sentence(kind)]: id },
  count: `1 ${kind}${clusters ? ` with ${plural(clusters, 'cluster')}` : ''}`,
});

export const cellClasses = { shared: 'Shared', dedicated: 'Dedicated' };

export const resourceHref = ({ kind, id }: Resource) => href(`admin/${kind}s/detail`, { id });

export const ResourceLink = (resource: Resource) => <a href={resourceHref(resource)}>{resource.id}</a>;

export const SlugInput = () => (
  <Input name="slug" label="Slug" required hint="Lower-case letters, digits and hyphens. It cannot be changed." />
);

export const DeleteResource = (props: RenderableProps<Resource>) => (
  <Opens label="Delete" kind="danger">
    <DeleteResourceDialog {...props} />
  </Opens>
);

function DeleteResourceDialog({ children, ...resource }: RenderableProps<Resource>) {
  const { kind, id } = resource;
  const url = admin`/${kind}s/${id}`;
  const preview = useRightsPreview(deletionPreview(url));
  async function remove() {
    await api.delete(url);
    const job = kind === 'tenant' || kind === 'cluster';
    navigate(href(job ? 'admin/system' : `admin/${kind}s`));
    return job ? 'Deletion started' : `${sentence(kind)} deleted`;
  }
  return (
    <Confirm title={`Delete ${kind}`} {...identify(resource)} typed={id} disabled={preview.pending} onSubmit={remove}>
      <p>{children}</p>
      {preview.notice}
    </Confirm>
  );
}

const statuses: Record<string, string> = {
  active: 'All requests are served.',
  grace: 'Pushes get 403, for example while a payment is late. Everything else works.',
  push_blocked: 'Pushes get 403. Everything else works.',
  export_only: 'Messages can be read, consumed and deleted. Nothing can be added.',
  paused: 'Every request gets 429. Clients wait and resume by themselves.',
  suspended: 'Every request gets 403.',
};

export function StatusDialog({ of, ...resource }: Resource & { of: { status: string; status_reason?: string } }) {
  const { kind, id } = resource;
  const [status, setStatus] = useState(of.status);
  const names = Object.keys(statuses).filter((name) => kind === 'tenant' || name !== 'grace');
  async function save(values: Values) {
    const url = admin`/${kind}s/${id}`;
    await saveShown({
      url,
      opened: of,
      shown: fields('status', 'status_reason'),
      write: (version) => api.put(`${url}/status`, { status, reason: values.text('reason') }, version),
    });
    return 'Status changed';
  }
  return (
    <Confirm title="Change status" {...identify(resource)} harmless={status === 'active'} onSubmit={save}>
      <Select
        name="status"
        label="Status"
        initial={of.status}
        hint={statuses[status]}
        options={Object.fromEntries(names.map((name) => [name, sentence(name)]))}
        onChange={setStatus}
      />
      {status !== 'active' && (
        <Input name="reason" label="Reason" initial={of.status_reason} hint={`Shown to the ${kind}'s users.`} />
      )}
    </Confirm>
  );
}

/** Shows a deletion that an owner has scheduled. */
export const ScheduledDeletion = ({ kind, id, of }: Resource & { of: { status: string; delete_at?: string } }) =>
  of.delete_at && of.status !== 'deleting' ? (
    <Notice tone="warn" action={<UndoDeletion label="Undo deletion" url={admin`/${kind}s/${id}`} />}>
      An owner has scheduled the deletion of this {kind} for <Time at={of.delete_at} />.
    </Notice>
  ) : null;
