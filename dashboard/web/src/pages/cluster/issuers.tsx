import { ShieldCheck } from 'lucide-preact';
import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import type { Issuer } from '../../api/control';
import { path, toApiError } from '../../api/http';
import { fields, saveShown } from '../../api/save';
import { readName, readNames, showName, showNames } from '../../lib/names';
import { Confirm, ConfirmButton, FormButton, Opens } from '../../ui/dialog';
import { Empty, Notice } from '../../ui/feedback';
import { Checkbox, Choices, Input, TextArea, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions } from '../../ui/table';
import { Badge, Status, Time } from '../../ui/values';
import { describeRule } from './rule-text';

const exampleRules = [{ claim: 'groups', value: 'queue-writers', roles: ['producer'] }];

const algorithms = ['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512', 'ES256', 'ES384', 'ES512', 'EdDSA'];

const rulesHint =
  'A token whose "claim" has the "value" or the "prefix" gets the "roles" or "scopes". A value is a string, true or false. ' +
  'Add conditions with "when": [{"claim": "ref", "prefix": "refs/tags/"}]. ' +
  'Restrict a rule with "clusters", or with "only": {"produce": ["orders"], "consume": ["billing.*"], "kv": ["billing"]}. ' +
  'With "only", "partition_claim": "sub" confines each token to the partition that this claim names, and "group" sets its consumer group. ' +
  'A rule with a "name" has its own usage, and can have "limits": {"max_msgs_per_sec": 100}.';

/** A rule without a name is called as in errors, warnings and refusals. */
function ruleList({ rules }: Issuer) {
  if (!rules.length) return <span class="muted">None, so no token has any right</span>;
  return rules.map((rule, i) => (
    <small key={i}>
      <strong>{rule.name ?? `rules[${i}]`}:</strong> {describeRule(rule)}
    </small>
  ));
}

const showAudience = ({ audience }: Issuer) => showNames([audience].flat());

function keySource({ jwks, key_fetch }: Issuer) {
  if (jwks) return 'Inline keys';
  if (!key_fetch?.fetched_at) return 'No keys fetched yet';
  return (
    <>
      Keys fetched <Time at={key_fetch.fetched_at} />
    </>
  );
}

function status(issuer: Issuer) {
  const { active, warning, key_fetch } = issuer;
  const failure = active && key_fetch?.error;
  return (
    <>
      {failure ? <Badge tone="bad">Cannot fetch keys</Badge> : <Status of={active ? 'active' : 'disabled'} />}
      {failure && (
        <small>
          <Time at={key_fetch.failed_at} />: {failure}
        </small>
      )}
      {active && <small>{keySource(issuer)}</small>}
      {warning && <Notice tone="warn">{warning}</Notice>}
    </>
  );
}

/** An operator's page names the tenant. Otherwise it is that of the selected cluster. */
const identify = (issuer: Issuer, tenant?: string) =>
  ({ scope: tenant ? 'service' : 'organization', target: { Tenant: tenant, Issuer: issuer.name } }) as const;

export function Issuers({ url, tenant }: { url: string; tenant?: string }) {
  return (
    <Card
      title="Token issuers"
      about="Identity providers whose JWTs the organization's clusters accept."
      actions={<EditIssuer url={url} />}
    >
      <ListTable<Issuer>
        label="Token issuers"
        rowId={(i) => i.name}
        url={url}
        empty={
          <Empty icon={ShieldCheck} title="No token issuers" guide="/docs/guides/authentication">
            Add one to let applications use its tokens instead of API keys.
          </Empty>
        }
        columns={[
          { title: 'Issuer', cell: (i) => <strong>{i.name}</strong>, note: (i) => i.issuer },
          { title: 'Audience', cell: showAudience },
          { title: 'Rules', kind: 'wrap', cell: ruleList },
          { title: 'Status', kind: 'wrap', cell: status },
          actions((i) => (
            <>
              <EditIssuer url={url} issuer={i} />
              <Opens label="Revoke tokens">
                <RevokeTokens url={url + path`/${i.name}/revoke`} {...identify(i, tenant)} />
              </Opens>
              <ConfirmButton
                label="Delete"
                title="Delete issuer"
                {...identify(i, tenant)}
                count="1 issuer"
                typed={i.name}
                run={() => api.delete(url + path`/${i.name}`)}
                done="Issuer deleted"
              >
                Its tokens stop working on all clusters of the organization.
              </ConfirmButton>
            </>
          )),
        ]}
      />
    </Card>
  );
}

/** Keeps the form of a single audience, so that saving an issuer does not make it differ from a configuration file. */
function readAudience(values: Values, issuer?: Issuer) {
  const names = values.parsed('audience', 'Audience', readNames);
  return names.length === 1 && !Array.isArray(issuer?.audience) ? names[0] : names;
}

const readOnly = { id: undefined, name: undefined, created_at: undefined, warning: undefined };

/** Keeps the form from rewording an error about a rule, so that it calls the rule rules[1] as warnings do. */
function keepRulePath(failure: unknown): never {
  const error = toApiError(failure);
  throw error.field?.startsWith('rules[') ? Object.assign(error, { field: 'rules' }) : error;
}

function EditIssuer({ url, issuer }: { url: string; issuer?: Issuer }) {
  async function save(values: Values) {
    const target = url + path`/${issuer?.name ?? values.text('name')}`;
    const config = {
      issuer: values.text('issuer'),
      audience: readAudience(values, issuer),
      jwks_url: values.optional('jwks_url'),
      jwks: values.text('jwks').trim() ? values.json('jwks') : undefined,
      algorithms: values.checked('algorithms'),
      rules: values.json('rules'),
      active: values.has('active'),
    };
    const { warning } = await saveShown({
      url: target,
      opened: issuer,
      shown: fields(...Object.keys(config)),
      nameField: 'name',
      // PUT replaces everything, and a newer gateway may have fields that this form lacks.
      write: (version, current) => api.put<Issuer>(target, { ...current, ...readOnly, ...config }, version),
    }).catch(keepRulePath);
    return warning ? 'Issuer saved, with a warning' : 'Issuer saved';
  }
  const title = issuer ? `Edit ${issuer.name}` : 'Add a token issuer';
  return (
    <FormButton label={issuer ? 'Edit' : 'Add issuer'} title={title} wide onSubmit={save}>
      {issuer?.warning && <Notice tone="warn">{issuer.warning}</Notice>}
      {!issuer && <Input name="name" label="Name" required />}
      <div class="fields">
        <Input
          name="issuer"
          label="Issuer URL"
          required
          hint="The iss claim. If it is not a URL, give a JWKS URL or inline keys."
          initial={issuer?.issuer}
        />
        <Input
          name="audience"
          label="Audience"
          required
          hint="The aud claim. Separate several with commas."
          initial={issuer && showAudience(issuer)}
        />
        <Input name="jwks_url" label="JWKS URL" type="url" placeholder="Discovered" initial={issuer?.jwks_url} />
      </div>
      <TextArea
        name="jwks"
        label="Inline keys"
        rows={issuer?.jwks ? 6 : 2}
        hint='Public keys as {"keys": […]}, if gateways cannot fetch them. Not with a JWKS URL.'
        initial={JSON.stringify(issuer?.jwks, null, 2)}
      />
      <Choices
        name="algorithms"
        legend="Algorithms"
        options={Object.fromEntries(algorithms.map((name) => [name, '']))}
        initial={issuer?.algorithms ?? ['RS256']}
      />
      <TextArea
        name="rules"
        label="Rules"
        rows={9}
        required
        hint={rulesHint}
        initial={JSON.stringify(issuer?.rules ?? exampleRules, null, 2)}
      />
      <Checkbox name="active" label="Accept its tokens" initial={issuer?.active ?? true} />
    </FormButton>
  );
}

/** Refusals and messages show a subject after its issuer's name. The server revokes both readings of such a text. */
function describeSubject(subject: string, issuer: string) {
  const sub = subject.startsWith(`${issuer}:`) && subject.slice(issuer.length + 1);
  return sub ? `${showName(sub)} and ${showName(subject)}` : showName(subject);
}

function RevokeTokens({ url, ...issuer }: { url: string } & ReturnType<typeof identify>) {
  const [subject, setSubject] = useState('');
  const subjects = describeSubject(subject, issuer.target.Issuer);
  async function revoke() {
    await api.post(url, { subject: subject || undefined });
    return subject ? `Any tokens of ${subjects} revoked` : 'Tokens revoked';
  }
  return (
    <Confirm title="Revoke tokens" {...issuer} count={`All tokens of ${subjects || 'every subject'}`} onSubmit={revoke}>
      <p>Tokens issued until now stop working. New ones are accepted if they have the claim iat.</p>
      <Input
        name="subject"
        label="Subject"
        placeholder="Everyone"
        hint="The whole sub claim, or the credential as a refusal shows it."
        onInput={(e) => setSubject(readName(e.currentTarget.value))}
      />
    </Confirm>
  );
}
