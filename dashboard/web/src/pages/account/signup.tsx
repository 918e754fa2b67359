import { useState } from 'preact/hooks';
import { describePrice, type Offer } from '../../api/billing';
import { api } from '../../api/client';
import { isPriced, openPaymentPage } from '../../api/payment';
import { useQuery } from '../../api/query';
import { session } from '../../api/session';
import { href, navigate, withQuery } from '../../lib/router';
import { Loaded, Notice, Skeleton } from '../../ui/feedback';
import { Form, Input, Select, type Values } from '../../ui/form';
import { Entrance } from '../../ui/layout';
import { EmailInput } from './email';
import { ChangesTenant, NewPassword } from './links';
import { CodeInput, useAuthenticate, useLoginOptions } from './login';

interface SignUpLink {
  email: string;
  sso: boolean;
  has_account: boolean;
  changes_tenant?: boolean;
  plans: Offer[];
  time_zones: string[];
}

const token = () => location.hash.slice(1);
const inspect = (url: string) => api.post<SignUpLink>(url, { token: token() });

export function SignUp() {
  return (
    <Entrance title="Create an account">
      {token() ? <OpenedLink /> : <RequestLink />}
      <a href={href('login')}>Back to login</a>
    </Entrance>
  );
}

function RequestLink() {
  const options = useLoginOptions();
  const [sent, setSent] = useState(false);
  if (!options) return <Skeleton />;
  if (!options.sign_up) return <Notice>Sign-up is turned off. Ask an admin for an invitation.</Notice>;
  if (sent) return <Notice tone="good">A link is on its way. Open it within an hour to continue.</Notice>;
  return (
    <>
      {options.mail && (
        <Form
          submit="Send link"
          onSubmit={(values) => api.post('/auth/signup', { email: values.text('email') }).then(() => setSent(true))}
        >
          <EmailInput autocomplete="username" />
        </Form>
      )}
      {options.sso && (
        <a class="button" href={withQuery('/auth/oidc/start', { next: href('signup', { cluster: undefined }) })}>
          Continue with {options.sso_name}
        </a>
      )}
    </>
  );
}

function OpenedLink() {
  const query = useQuery('/auth/signup/link', undefined, inspect);
  if (query.error?.status === 404)
    return (
      <p>
        This link has expired or was already used. <a href={href('signup')}>Sign up again.</a>
      </p>
    );
  return (
    <Loaded query={query}>
      {(link) => {
        if (link.has_account)
          return (
            <Notice>
              {link.email} already has an account. Log in instead, or leave or close its organization first.
            </Notice>
          );
        return link.plans.length ? <NewTenant {...link} /> : <Notice>No plan is on offer at the moment.</Notice>;
      }}
    </Loaded>
  );
}

/** Finds the browser's zone among the server's. The two can have different names for it, such as Calcutta and Kolkata. */
function ownZone(zones: string[]) {
  const resolve = (timeZone?: string) => {
    try {
      return new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone;
    } catch {
      return undefined; // the browser does not know this zone
    }
  };
  const own = resolve() ?? '';
  return zones.includes(own) ? own : (zones.find((zone) => zone.includes('/') && resolve(zone) === own) ?? 'UTC');
}

function NewTenant({ email, sso, plans, changes_tenant, time_zones }: SignUpLink) {
  const options = useLoginOptions();
  const [plan, setPlan] = useState(plans[0]);
  const [zone] = useState(() => ownZone(time_zones));
  const [needsCode, authenticate] = useAuthenticate();
  const pays = options?.payment && isPriced(plan);
  async function create(values: Values) {
    await authenticate('/auth/signup/complete', values, { ...Object.fromEntries(values), token: token() });
    if (session.get().me?.clusters.length) {
      navigate(href('start'), { replace: true });
      return;
    }
    // The plan has a price, so the cluster is created after the visit to the payment page.
    const chosen = { plan: values.text('plan') };
    await openPaymentPage('organization', chosen).catch(() =>
      navigate(href('organization', chosen), { replace: true }),
    );
  }
  return (
    <Form submit={pays ? 'Continue to payment' : 'Create account'} onSubmit={create}>
      <p>
        For <strong>{email}</strong>.
      </p>
      {changes_tenant && <ChangesTenant />}
      <Input name="name" label="Organization" autocomplete="organization" required />
      <Select
        name="plan"
        label="Plan"
        hint={plans.some((p) => p.price) ? describePrice(plan?.price) : undefined}
        options={Object.fromEntries(plans.map((p) => [p.code, p.name]))}
        onChange={(code) => setPlan(plans.find((p) => p.code === code))}
      />
      <Select
        name="time_zone"
        label="Time zone"
        options={Object.fromEntries(time_zones.map((name) => [name, name]))}
        initial={zone}
      />
      <input hidden autocomplete="username" value={email} />
      {!sso && <NewPassword name="password" />}
      {needsCode && <CodeInput recovery />}
      {options?.terms_url && (
        <p>
          By creating an account, you accept the{' '}
          <a href={options.terms_url} target="_blank" rel="noreferrer">
            terms of service
          </a>
          .
        </p>
      )}
    </Form>
  );
}
