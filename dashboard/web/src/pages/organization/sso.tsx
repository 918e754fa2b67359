import { api } from '../../api/client';
import type { List } from '../../api/control';
import { invalid } from '../../api/http';
import { mapQuery, useQuery } from '../../api/query';
import { fields, saveShown } from '../../api/save';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { here, href, withQuery } from '../../lib/router';
import { Confirm, Dialog, Opens } from '../../ui/dialog';
import { DocsLink } from '../../ui/docs';
import { Loaded, Notice } from '../../ui/feedback';
import { Input, Select, TextArea, type Values } from '../../ui/form';
import { Card, Facts } from '../../ui/layout';
import { Table } from '../../ui/table';
import { Code, Time } from '../../ui/values';
import type { Person, TenantApi } from './tenant-api';

interface Settings {
  redirect_uri: string;
  login_url: string;
  /** False if no plan of the organization includes single sign-on. */
  available?: boolean;
  issuer?: string;
  client_id?: string;
  required_claims?: Record<string, string>;
  join?: { cluster: string; role: string };
  join_deleted?: boolean;
  required?: boolean;
  last_error?: { at: string; cause: string };
}

interface Props {
  tenant: TenantApi;
  sso: Settings;
}

const claimLines = ({ required_claims = {} }: Settings) =>
  Object.entries(required_claims).map(([name, value]) => `${name}=${value}`);

/** An unchanged line keeps its stored claim, which may have "=" in its name or spaces around its value. */
function readClaims(text: string, { required_claims = {} }: Settings) {
  const claims = new Map<string, string>();
  for (const line of text.split('\n').filter((l) => l.trim())) {
    const stored = Object.entries(required_claims).find((claim) => claim.join('=') === line);
    const [name, value] = stored ?? /^\s*([^=]+?)\s*=\s*(.+?)\s*$/.exec(line)?.slice(1) ?? [];
    if (!name || !value || claims.has(name))
      throw invalid('required_claims', 'Write one name=value on each line of Required claims, and each name once.');
    claims.set(name, value);
  }
  return Object.fromEntries(claims);
}

function describe({ available, issuer, required }: Settings) {
  if (available === false)
    return 'To let members log in through your own identity provider, one of your clusters needs a plan that includes single sign-on.';
  if (!issuer) return 'Let members log in through your own identity provider.';
  return required
    ? 'Required. Removing a member at the provider ends their access within twelve hours. Owners and API keys still need Remove in the list above.'
    : 'Optional. Members link it on their account page, and their passwords keep working.';
}

export function SingleSignOn({ tenant }: { tenant: TenantApi }) {
  return (
    <Loaded query={useQuery<Settings>(`${tenant.url}/sso`)}>
      {(sso) => (
        <Card title="Single sign-on" about={describe(sso)} actions={<Actions tenant={tenant} sso={sso} />}>
          {sso.issuer && (
            <div class="stack">
              {sso.last_error && (
                <Notice tone="warn">
                  The last failure was at <Time at={sso.last_error.at} />: {sso.last_error.cause}.{' '}
                  <DocsLink to="/docs/guides/single-sign-on#when-a-login-fails">What to do</DocsLink>
                </Notice>
              )}
              {sso.join_deleted && (
                <Notice tone="warn">
                  The cluster for newcomers was deleted, so they get no invitation. Choose another under Edit provider,
                  or save without one.
                </Notice>
              )}
              <Facts
                of={{
                  Issuer: sso.issuer,
                  'Client ID': sso.client_id,
                  'Required claims': claimLines(sso).join(', ') || 'None',
                  Newcomers: sso.join ? `Invited to ${sso.join.cluster} as ${sso.join.role}` : 'Need an invitation',
                }}
              />
              <p>Members can log in at this URL:</p>
              <Code label="Login URL" text={sso.login_url} />
            </div>
          )}
        </Card>
      )}
    </Loaded>
  );
}

function Actions(props: Props) {
  const { available, issuer, required } = props.sso;
  if (available === false)
    return session.get().me?.billing && !props.tenant.operating ? <a href={href('billing')}>See the plans</a> : null;
  return (
    <>
      <Opens label={issuer ? 'Edit provider' : 'Set up'}>
        <EditProvider {...props} />
      </Opens>
      {issuer && (required || !props.tenant.operating) && (
        <Opens label={required ? 'Allow passwords' : 'Require single sign-on'}>
          {required ? <AllowPasswords {...props} /> : <Require {...props} />}
        </Opens>
      )}
      {issuer && !required && (
        <Opens label="Remove provider" kind="danger">
          <RemoveProvider {...props} />
        </Opens>
      )}
    </>
  );
}

function EditProvider({ tenant, sso }: Props) {
  async function save(values: Values) {
    const cluster = values.optional('join');
    const settings = {
      issuer: values.text('issuer'),
      client_id: values.text('client_id'),
      client_secret: values.text('client_secret').trim() || undefined,
      required_claims: readClaims(values.text('required_claims'), sso),
      join: cluster && { cluster, role: values.text('role') },
    };
    const url = `${tenant.url}/sso`;
    await saveShown({
      url,
      opened: sso,
      shown: fields(...Object.keys(settings)),
      write: (version) => api.put(url, settings, version),
    });
    return 'Single sign-on saved';
  }
  const unlinks = sso.issuer && 'Changing it unlinks every member.';
  return (
    <tenant.frame title="Your identity provider" submit="Save" wide onSubmit={save}>
      <p>
        Register an OpenID Connect client with this redirect URI at{' '}
        <DocsLink to="/docs/guides/single-sign-on#providers">your provider</DocsLink>.
      </p>
      <Code label="Redirect URI" text={sso.redirect_uri} />
      <Input name="issuer" label="Issuer" type="url" required initial={sso.issuer} hint={unlinks} />
      <Input name="client_id" label="Client ID" required initial={sso.client_id} hint={unlinks} />
      <Input
        name="client_secret"
        label="Client secret"
        type="password"
        autocomplete="new-password"
        required={!sso.issuer}
        hint={sso.issuer && 'Leave it empty to keep the current one.'}
      />
      <TextArea
        name="required_claims"
        label="Required claims"
        rows={2}
        initial={claimLines(sso).join('\n')}
        hint="One name=value per line. Google needs your domain, as in hd=example.com."
      />
      <Input
        name="join"
        label="Cluster for newcomers"
        initial={sso.join?.cluster}
        hint="Anyone at your provider without an account is mailed an invitation to it. Leave it empty to invite people yourself."
      />
      <Select
        name="role"
        label="Role for newcomers"
        initial={sso.join?.role}
        options={{ viewer: 'viewer', producer: 'producer', consumer: 'consumer' }}
      />
    </tenant.frame>
  );
}

const aboutTenant = ({ slug, frame }: TenantApi) => ({
  scope: 'organization' as const,
  target: { Organization: slug },
  frame,
});

const usePeople = (tenant: TenantApi, chosen: (p: Person) => boolean) =>
  mapQuery(useQuery<List<Person>>(`${tenant.url}/people?limit=1000`), ({ items, next }) => {
    const people = items.filter((p) => p.user_id && chosen(p));
    return { people, count: `${next ? 'At least ' : ''}${plural(people.length, 'member')}` };
  });

function Require({ tenant, sso }: Props) {
  const { me } = session.get();
  const unlinked = usePeople(tenant, (p) => !p.sso_linked);
  const title = 'Require single sign-on';
  if (!me?.owner || !me.has_local_password || !me.totp_enabled || !me.sso_linked)
    return (
      <Dialog title={title}>
        <p>
          This needs an owner who can still log in if the provider fails. On <a href={href('account')}>your account</a>,
          you need a password, two-factor authentication and a link to the provider.
        </p>
      </Dialog>
    );
  if (!me.sso_session)
    return (
      <Dialog title={title}>
        <p>
          To show that it works, first{' '}
          <a href={withQuery(sso.login_url, { next: here({}), fresh: 1 })}>log in through the provider</a>.
        </p>
      </Dialog>
    );
  return (
    <Confirm
      {...aboutTenant(tenant)}
      title={title}
      submit="Require"
      wide
      count={mapQuery(unlinked, ({ count }) => `${count} without a link`)}
      onSubmit={() =>
        api.put(`${tenant.url}/sso/required`, { required: true }).then(() => 'Single sign-on is required')
      }
    >
      <p>
        Members are logged out of their other sessions, and scripts that log in with passwords stop working. Keys keep
        working, and so do the passwords of owners with two-factor authentication. Unlinked members need a reset link,
        by email or from an admin.
      </p>
      <Table<Person>
        label="Members who have not linked the provider"
        rows={unlinked.data?.people ?? []}
        rowId={(p) => p.email}
        empty=""
        columns={[
          { title: 'Not linked', cell: (p) => <strong>{p.email}</strong> },
          { title: 'Last login', cell: (p) => <Time at={p.last_login_at} absent="Never" /> },
        ]}
      />
    </Confirm>
  );
}

const AllowPasswords = ({ tenant }: Props) => (
  <Confirm
    {...aboutTenant(tenant)}
    title="Allow passwords"
    count="Every member"
    onSubmit={() => api.put(`${tenant.url}/sso/required`, { required: false }).then(() => 'Single sign-on is optional')}
  >
    <p>Passwords work again, also for people whom you have removed only at the provider. Remove them here first.</p>
  </Confirm>
);

const RemoveProvider = ({ tenant }: Props) => (
  <Confirm
    {...aboutTenant(tenant)}
    title="Remove provider"
    count={mapQuery(
      usePeople(tenant, (p) => p.sso_linked),
      ({ count }) => `${count} with a link`,
    )}
    onSubmit={() => api.delete(`${tenant.url}/sso`).then(() => 'Single sign-on removed')}
  >
    <p>Their sessions through the provider end. Those without a password need a reset link to log in again.</p>
  </Confirm>
);
