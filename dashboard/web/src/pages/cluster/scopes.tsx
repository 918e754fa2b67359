// The rights of a new API key: a preset, or any scopes.
import { useState } from 'preact/hooks';
import { Checkbox, Choices, Fieldset, type Values } from '../../ui/form';

const allScopes = {
  produce: 'Push messages',
  consume: 'Pop and acknowledge',
  read: 'List queues and statistics',
  'read:payload': 'Also read payloads',
  admin: 'Configure and delete queues',
  keys: 'Manage keys that have no more rights than this one',
  members: 'Invite people and set their roles, including admin',
  webhooks: "Manage the cluster's webhooks",
  audit: "Read the cluster's audit log",
  'audit:tenant': 'Also read logins and the entries of all other clusters',
  usage: "Read the cluster's usage",
  billing: 'Read the costs and statements of all clusters',
};

const presets = {
  'Produce and consume': {
    scopes: ['produce', 'consume'],
    hint: 'Push, pop and write KV. It cannot configure queues.',
  },
  'Full queue access': {
    scopes: ['produce', 'consume', 'read', 'admin'],
    hint: 'Also configure, inspect and delete queues. The examples need this.',
  },
  Producer: { scopes: ['produce'], hint: 'Push, set timers and write KV. It cannot pop.' },
  Consumer: { scopes: ['consume'], hint: 'Pop, acknowledge, retry and cancel jobs, and read KV. It cannot push.' },
  Monitoring: { scopes: ['read'], hint: 'Read lists and statistics, without payloads.' },
};

export type Preset = keyof typeof presets;

export function ScopeFields({ initial = 'Produce and consume' }: { initial?: Preset }) {
  const [choice, setChoice] = useState({ name: initial as string, scopes: presets[initial].scopes });
  const options = {
    ...presets,
    Custom: { scopes: choice.scopes, hint: 'Choose scopes, also for keys, members, webhooks, audit and billing.' },
  };
  return (
    <>
      <Fieldset legend="Access">
        {Object.entries(options).map(([name, { scopes, hint }]) => (
          <Checkbox
            key={name}
            type="radio"
            name="preset"
            value={name}
            label={name}
            hint={hint}
            initial={name === initial}
            onChange={() => setChoice({ name, scopes })}
          />
        ))}
      </Fieldset>
      {choice.name === 'Custom' ? (
        <Choices name="scopes" legend="Scopes" options={allScopes} initial={choice.scopes} />
      ) : (
        <small>Scopes: {choice.scopes.join(', ')}</small>
      )}
    </>
  );
}

export function readScopes(values: Values) {
  const name = values.text('preset');
  return name === 'Custom' ? values.checked('scopes') : presets[name as Preset].scopes;
}
