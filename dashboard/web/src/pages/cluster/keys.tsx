import { KeyRound } from 'lucide-preact';
import type { RenderableProps } from 'preact';
import { api } from '../../api/client';
import type { ApiKey, Key, KeyCreator, Limits } from '../../api/control';
import { keyLimits, limitField, showLimit } from '../../api/limits';
import { useRetentionRules } from '../../api/retention';
import { patchShown } from '../../api/save';
import { href, useParams, withQuery } from '../../lib/router';
import { Confirm, ConfirmButton, Dialog, FormButton, Opens } from '../../ui/dialog';
import { Empty, Notice, Skeleton } from '../../ui/feedback';
import { AmountInput, Fieldset, Input, Select, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { actions, type Column } from '../../ui/table';
import { Badge, Badges, Code, Status, Time, TimeNote } from '../../ui/values';
import { allowsNoQueue, describeRestriction, readRestriction, RestrictionFields } from './restrictions';
import { readScopes, ScopeFields, type Preset } from './scopes';
import { firstCommand } from './snippets';

const url = '/api/console/keys';

/** The scopes of a key that can be restricted to some queues. */
const restrictable = ['produce', 'consume', 'read', 'read:payload', 'keys'];

export const LastUsedNote = () => (
  <small>
    A key may have been used for up to 15 minutes after its “Last used” time, or for one minute if it has an expiry.
  </small>
);

export const keyColumns: Column<Key>[] = [
  { title: 'Name', cell: (k) => <strong>{k.name}</strong>, note: (k) => <code>{k.public_id}</code> },
  { title: 'Scopes', cell: (k) => <Badges of={k.scopes} /> },
  {
    title: 'Status',
    cell: (k) => (
      <>
        <Status of={k.status} />
        {k.status !== 'revoked' && <TimeNote label="Until" at={k.expires_at} />}
      </>
    ),
  },
];

export const ExpiryInput = () => (
  <Input name="expires_at" label="Expires" type="datetime-local" hint="Leave empty for a key that does not expire." />
);

/** Several keys can have the same name, as they do after a rotation. */
const oneKey = (key: Key) => ({ target: { 'Key name': key.name, ID: key.public_id }, count: '1 key' });

export const Revoke = ({ url, of: key }: { url: string; of: Key }) => (
  <ConfirmButton
    label="Revoke"
    title="Revoke key"
    {...oneKey(key)}
    typed={key.name}
    run={() => api.delete(`${url}/${key.id}`)}
    done="Key revoked"
  >
    Everything that uses this key loses access. This cannot be undone.
  </ConfirmButton>
);

export function Secret({ secret, command, children }: RenderableProps<{ secret: string; command?: string }>) {
  return (
    <Dialog title="Your new key" wide>
      <Notice tone="warn">Copy the key now. You cannot look it up later.</Notice>
      <Code label="Key" text={secret} />
      {children}
      <h3>Try it</h3>
      <p>This command checks that the key works. It leaves your applications' queues as they are.</p>
      {command ? <Code label="Command" text={command} /> : <Skeleton />}
    </Dialog>
  );
}

function NewSecret({ of: { key = '', scopes, only } }: { of: ApiKey }) {
  const rules = useRetentionRules();
  return (
    <Secret secret={key} command={rules.loading ? undefined : firstCommand(key, scopes, only, rules)}>
      {allowsNoQueue(only) && <Notice>This key can use no queue, only its KV namespaces.</Notice>}
    </Secret>
  );
}

const reveal = (key: ApiKey) => <NewSecret of={key} />;

function restrictions(key: ApiKey) {
  const rates = keyLimits.filter((l) => l.name && typeof key.limits[l.field] === 'number');
  const lines = [
    ...describeRestriction(key.only),
    ...(allowsNoQueue(key.only) ? ['No queues'] : []),
    ...key.allowed_cidrs,
    ...rates.map((l) => `${l.label} ${showLimit(l, key.limits[l.field])}`),
  ];
  return lines.length ? lines.map((line) => <small key={line}>{line}</small>) : <span class="muted">None</span>;
}

function Creator({ by }: { by?: KeyCreator }) {
  if (!by) return <span class="muted">Unknown</span>;
  return (
    <>
      <div class="email">{by.email ?? (by.user_id ? 'Deleted user' : by.kind === 'operator' && 'Operator')}</div>
      {by.kind === 'api_key' && <small>With the key {by.key_name}</small>}
      {(by.former_member ?? by.lost_right) && (
        <div>
          <Badge tone="warn">{by.former_member ? 'Former member' : 'Exceeds their rights'}</Badge>
        </div>
      )}
    </>
  );
}

export function Keys() {
  const { creator } = useParams();
  return (
    <Page title="API keys" about="Credentials for the applications that use this cluster." actions={<NewKeyButton />}>
      {creator && (
        <Notice action={<a href={href('keys')}>Show all keys</a>}>
          These keys were created by {creator}. Rotate those that applications still need, and revoke the others.
        </Notice>
      )}
      <Card>
        <SearchList<ApiKey>
          label="Keys"
          rowId={(k) => k.id}
          url={withQuery(url, { creator })}
          empty={
            <Empty icon={KeyRound} title="No API keys yet" guide="/docs/guides/authentication">
              Create one for each application, so that you can revoke them separately.
            </Empty>
          }
          columns={[
            ...keyColumns,
            { title: 'Restrictions', cell: restrictions },
            { title: 'Created by', cell: (k) => <Creator by={k.created_by} /> },
            { title: 'Last used', cell: (k) => <Time at={k.last_used_at} /> },
            actions(
              (k) =>
                ['active', 'pending'].includes(k.status) && (
                  <>
                    {k.scopes.every((scope) => restrictable.includes(scope)) && <EditRestriction of={k} />}
                    <EditLimits of={k} />
                    <Opens label="Rotate">
                      <Rotate of={k} />
                    </Opens>
                    <Revoke url={url} of={k} />
                  </>
                ),
            ),
          ]}
        />
      </Card>
      <LastUsedNote />
    </Page>
  );
}

function LimitFields({ limits }: { limits: Limits }) {
  return (
    <Fieldset legend="Limits of this key, within the plan">
      {keyLimits.map((l) => (
        <AmountInput
          key={l.field}
          {...limitField(l)}
          hint={l.about}
          placeholder={showLimit(l, null)}
          initial={limits[l.field]}
        />
      ))}
    </Fieldset>
  );
}

const readLimits = (values: Values) =>
  Object.fromEntries(keyLimits.map((l) => [l.field, values.amount(l.field) ?? null]));

interface NewKeyProps {
  preset?: Preset;
  onCreated?: (secret?: string) => void;
}

export function NewKeyButton({ preset, onCreated }: NewKeyProps) {
  async function create(values: Values) {
    const created = await api.post<ApiKey>(url, {
      name: values.text('name'),
      scopes: readScopes(values),
      only: readRestriction(values),
      expires_at: values.optional('expires_at'),
      allowed_cidrs: values.list('allowed_cidrs'),
      limits: readLimits(values),
    });
    onCreated?.(created.key);
    return reveal(created);
  }
  return (
    <FormButton label="New key" kind="create" title="New API key" submit="Create key" onSubmit={create}>
      <Input name="name" label="Name" required placeholder="checkout-service" />
      <ScopeFields initial={preset} />
      <details>
        <summary>Restrict to some queues</summary>
        <RestrictionFields />
      </details>
      <details>
        <summary>Expiry, networks and limits</summary>
        <div class="stack">
          <ExpiryInput />
          <Input
            name="allowed_cidrs"
            label="Allowed networks"
            placeholder="Anywhere"
            hint="Addresses or CIDR ranges, separated by commas."
          />
          <LimitFields limits={{}} />
        </div>
      </details>
    </FormButton>
  );
}

function EditLimits({ of: key }: { of: ApiKey }) {
  const save = (values: Values) =>
    patchShown(`${url}/${key.id}`, key, { limits: readLimits(values) }).then(() => 'Key limits saved');
  return (
    <FormButton label="Limits" title={key.name} onSubmit={save}>
      <LimitFields limits={key.limits} />
    </FormButton>
  );
}

function EditRestriction({ of: key }: { of: ApiKey }) {
  const patch = (change: object) =>
    patchShown(`${url}/${key.id}`, key, change, 'only').then(() => 'Key restrictions saved');
  async function save(values: Values) {
    const only = readRestriction(values);
    if (only) return patch({ only });
    if (!key.only) throw new Error('Fill in at least one list.');
    // Deleting the last name looks like taking a right away, but grants all.
    return (
      <Confirm
        title="Remove the restriction?"
        submit="Allow all queues"
        {...oneKey(key)}
        onSubmit={() => patch({ unrestricted: true })}
      >
        <p>With all lists empty, this key can use every queue and KV namespace, within its scopes.</p>
      </Confirm>
    );
  }
  return (
    <FormButton label="Restrict" title={`Restrict ${key.name}`} onSubmit={save}>
      <RestrictionFields initial={key.only} />
    </FormButton>
  );
}

function Rotate({ of: key }: { of: Key }) {
  const rotate = async (values: Values) =>
    reveal(await api.post(`${url}/${key.id}/rotate`, { overlap_s: values.number('overlap_s') }));
  return (
    <Confirm title="Rotate key" {...oneKey(key)} onSubmit={rotate}>
      <p>Creates a key with the same rights and a new secret.</p>
      <Select
        name="overlap_s"
        label="The old key stops working"
        initial={86400}
        options={{ 0: 'Now', 3600: 'In 1 hour', 86400: 'In 1 day', 604800: 'In 7 days' }}
      />
    </Confirm>
  );
}
