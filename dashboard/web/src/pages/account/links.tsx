// Invitation and password reset links: showing one, asking for one and using one.
import type { RenderableProps } from 'preact';
import { useState } from 'preact/hooks';
import type { Link, LinkInfo } from '../../api/accounts';
import { api } from '../../api/client';
import { useQuery } from '../../api/query';
import { href, navigate, route } from '../../lib/router';
import { Dialog, FormButton } from '../../ui/dialog';
import { Loaded, Notice, toast, toastFailure } from '../../ui/feedback';
import { Form, Input, type Values } from '../../ui/form';
import { Entrance } from '../../ui/layout';
import { Code, Time } from '../../ui/values';
import { EmailInput } from './email';
import { CodeInput, CurrentPassword, useAuthenticate, useLoginOptions } from './login';
import { linkAtProvider } from './sso';

/** The result of a FormDialog that created a link: a confirmation if it was mailed, or else the link to pass on. */
export function linkResult(email: string, link: Link) {
  if (!link.url) return `Link sent to ${email}`;
  return (
    <Dialog title="Pass this link on">
      {link.mail_error && <Notice tone="warn">The email could not be sent: {link.mail_error}</Notice>}
      <p>
        It lets <strong>{email}</strong> set a password. It works once, until <Time at={link.expires_at} />, and is not
        shown again.
      </p>
      <Code label="Link" text={new URL(link.url, location.origin).href} />
    </Dialog>
  );
}

export function ResetPassword({ url, email, cluster }: { url: string; email: string; cluster?: string }) {
  return (
    <FormButton
      label="Reset password"
      submit="Create link"
      onSubmit={async () => linkResult(email, await api.post(`${url}/reset`, undefined, cluster))}
    >
      <p>
        Creates a link with which <strong>{email}</strong> can set a new password.
      </p>
    </FormButton>
  );
}

export function NewPassword({ name }: { name: string }) {
  const least = useLoginOptions()?.min_password_length;
  return (
    <Input
      name={name}
      label="New password"
      type="password"
      autocomplete="new-password"
      required
      minLength={least}
      hint={least ? `At least ${least} characters, and hard to guess. Four unrelated words work well.` : undefined}
    />
  );
}

const token = () => location.hash.slice(1);
const inspect = (url: string) => api.post<LinkInfo>(url, { token: token() });
const BackToLogin = () => <a href={href('login')}>Back to login</a>;

function DeadLink() {
  const canAsk = !!useLoginOptions()?.mail && route.get().page === 'reset';
  return (
    <Entrance title="This link no longer works">
      <p>It has expired or was already used.{!canAsk && ' Ask your admin for a new one.'}</p>
      {canAsk && <a href={href('forgot')}>Send me a new link</a>}
      <BackToLogin />
    </Entrance>
  );
}

export function SetPassword() {
  const query = useQuery('/auth/link', undefined, inspect);
  if (query.error?.status === 404 || !token()) return <DeadLink />;
  return (
    <Entrance title={route.get().page === 'invite' ? 'Accept your invitation' : 'Set your password'}>
      <Loaded query={query}>
        {(link) => (link.kind === 'invite' ? <AcceptInvite link={link} /> : <AcceptReset link={link} />)}
      </Loaded>
    </Entrance>
  );
}

export const ChangesTenant = () => (
  <Notice>
    Your login will leave its former organization. If you closed that one, you can then no longer reopen it or read its
    statements.
  </Notice>
);

const LinkProvider = ({ children }: RenderableProps<object>) => (
  <Form submit="Use your organization’s single sign-on" onSubmit={() => linkAtProvider(token())}>
    {children}
  </Form>
);

function AcceptInvite({ link }: { link: LinkInfo }) {
  const options = useLoginOptions();
  const [needsCode, authenticate] = useAuthenticate();
  async function accept(values: Values) {
    await authenticate('/auth/invite', values, {
      token: token(),
      name: values.optional('name'),
      new_password: values.optional('new_password'),
    });
    navigate(href('start', { cluster: link.cluster_slug }), { replace: true });
  }
  function acceptBySSO() {
    api
      .post<{ url: string }>('/auth/oidc/invite', { token: token() })
      .then(({ url }) => location.assign(url), toastFailure);
  }
  const offer = (
    <>
      <p>
        <strong>{link.email}</strong> is invited to {link.tenant_name}
        {link.issued_by && ` by ${link.issued_by}`}, as {link.role} of the cluster <strong>{link.cluster_slug}</strong>.
      </p>
      {link.tenant_sso && !link.has_account && <LinkProvider />}
    </>
  );
  if (link.sso_required && !link.has_account) return offer;
  return (
    <>
      {offer}
      {link.changes_tenant && <ChangesTenant />}
      {link.tenant_sso && link.has_account && !link.changes_tenant && (
        <Notice>Without a password, ask an owner to reset your login, and then to give you this role directly.</Notice>
      )}
      <Form submit="Accept invitation" onSubmit={accept}>
        {!link.has_account && <Input name="name" label="Your name" autocomplete="name" />}
        <input hidden autocomplete="username" value={link.email} />
        {link.has_account ? <CurrentPassword /> : <NewPassword name="password" />}
        {link.needs_new_password && <NewPassword name="new_password" />}
        {needsCode && <CodeInput recovery />}
      </Form>
      {options?.sso && <button onClick={acceptBySSO}>Continue with {options.sso_name}</button>}
      {link.has_account && options?.mail && <a href={href('forgot')}>Forgot your password?</a>}
    </>
  );
}

function AcceptReset({ link }: { link: LinkInfo }) {
  async function reset(values: Values) {
    await api.post('/auth/reset', { token: token(), password: values.text('password') });
    navigate(href('login'), { replace: true });
    toast('Password set. You can log in now.');
  }
  return (
    <>
      <p>
        For <strong>{link.email}</strong>.
      </p>
      {link.tenant_sso && (
        <LinkProvider>
          <p>
            {link.sso_required
              ? 'Your organization requires single sign-on. It replaces your password.'
              : 'Single sign-on replaces your password, and a new password unlinks single sign-on. To have both, log in with a password and link on your account page.'}
          </p>
        </LinkProvider>
      )}
      {!link.sso_required && (
        <Form submit="Set password" onSubmit={reset}>
          <input hidden autocomplete="username" value={link.email} />
          <NewPassword name="password" />
        </Form>
      )}
    </>
  );
}

export function ForgotPassword() {
  const [sent, setSent] = useState(false);
  return (
    <Entrance title="Reset your password">
      {sent ? (
        <Notice tone="good">If this address has an account, a link is on its way.</Notice>
      ) : (
        <Form
          submit="Send link"
          onSubmit={(values) => api.post('/auth/forgot', { email: values.text('email') }).then(() => setSent(true))}
        >
          <EmailInput autocomplete="username" />
        </Form>
      )}
      <BackToLogin />
    </Entrance>
  );
}
