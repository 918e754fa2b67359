import { useState } from 'preact/hooks';
import type { LoginSession } from '../../api/accounts';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { session } from '../../api/session';
import { href, navigate } from '../../lib/router';
import { useStore } from '../../lib/store';
import { Action, ConfirmDialog, FormDialog, Opens } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import type { Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions, type Column } from '../../ui/table';
import { Badge, Code, Time } from '../../ui/values';
import { NewPassword } from './links';
import { CodeInput, CurrentPassword, readCode } from './login';
import { obtainRecoveryCodes, RecoveryCodes } from './recovery';

export const sessionColumns: Column<LoginSession>[] = [
  {
    title: 'Address',
    cell: (s) => (
      <>
        {s.address}
        <small title={s.user_agent}>{s.user_agent}</small>
      </>
    ),
  },
  { title: 'Method', cell: (s) => (s.method === 'sso' ? 'Single sign-on' : 'Password') },
  { title: 'Started', cell: (s) => <Time at={s.created_at} /> },
  { title: 'Expires', cell: (s) => <Time at={s.expires_at} /> },
];

/** Tells a user, until dismissed in this browser, that single sign-on has turned TOTP off. */
export function TOTPRemovedNotice() {
  const removedAt = useStore(session).me?.totp_removed_at;
  const [dismissed, setDismissed] = useState(localStorage.getItem('totp-notice'));
  if (!removedAt || removedAt === dismissed) return null;
  const dismiss = () => {
    localStorage.setItem('totp-notice', removedAt);
    setDismissed(removedAt);
  };
  return (
    <Notice tone="warn" action={<button onClick={dismiss}>Dismiss</button>}>
      Single sign-on removed your password and turned off two-factor authentication, because someone else saw the link
      that set the password. Use your identity provider's second factor, or ask an operator for a password reset link
      and then turn it on again.
    </Notice>
  );
}

export function Account() {
  const { me } = useStore(session);
  if (!me) return null;
  return (
    <Page title="Your account" about={me.email}>
      {me.has_local_password ? (
        <>
          <Card
            title="Password"
            about="Changing it ends your other sessions."
            actions={
              <Opens label="Change password">
                <ChangePassword />
              </Opens>
            }
          />
          <Card
            title="Two-factor authentication"
            about={
              me.totp_enabled
                ? 'On. Logging in takes a code from your authenticator app.'
                : 'Off. Protect your account with codes from an authenticator app.'
            }
            actions={
              me.totp_enabled ? (
                <Opens label="Turn off">
                  <DisableTOTP />
                </Opens>
              ) : (
                <Opens label="Turn on" kind="primary">
                  <EnableTOTP />
                </Opens>
              )
            }
          />
          {me.totp_enabled && <RecoveryCodes left={me.recovery_codes_left} />}
        </>
      ) : (
        <Notice>You log in through your identity provider, which manages your password and second factor.</Notice>
      )}
      <Card
        title="Sessions"
        actions={
          <Action label="End other sessions" run={() => api.delete('/auth/sessions')} done="Other sessions ended">
            Every other browser is logged out.
          </Action>
        }
      >
        <ListTable<LoginSession>
          label="Sessions"
          url="/auth/sessions"
          columns={[
            ...sessionColumns,
            actions((s) =>
              s.current ? (
                <Badge tone="good">This session</Badge>
              ) : (
                <Action label="End session" run={() => api.delete(path`/auth/sessions/${s.id}`)} done="Session ended">
                  The browser at {s.address} is logged out.
                </Action>
              ),
            ),
          ]}
        />
      </Card>
      {!me.is_operator && !me.owner && me.tenant_slug && me.clusters.length > 0 && <Leave tenant={me.tenant_slug} />}
    </Page>
  );
}

function Leave({ tenant }: { tenant: string }) {
  async function leave() {
    await api.post('/auth/leave', { confirm: tenant });
    navigate(href('', { cluster: undefined }));
    return 'You have left';
  }
  return (
    <Card
      title="Organization"
      about="After leaving, you can join or create another with this address."
      actions={
        <Opens label="Leave organization" kind="danger">
          <ConfirmDialog title="Leave organization" name={tenant} onSubmit={leave}>
            You lose your roles on all its clusters. API keys that you created keep working.
          </ConfirmDialog>
        </Opens>
      }
    />
  );
}

function ChangePassword() {
  return (
    <FormDialog
      title="Change password"
      submit="Change password"
      onSubmit={(values) => api.post('/auth/password', Object.fromEntries(values)).then(() => 'Password changed')}
    >
      <CurrentPassword name="current_password" />
      <NewPassword name="new_password" />
    </FormDialog>
  );
}

function EnableTOTP() {
  const enable = (values: Values) => obtainRecoveryCodes('/auth/totp/enable', { code: readCode(values) });
  async function setUp(values: Values) {
    const totp = await api.post<{ secret: string; qr_code: string }>('/auth/totp/setup', {
      password: values.text('password'),
    });
    return (
      <FormDialog title="Add Queengate to your authenticator" submit="Turn on" onSubmit={enable}>
        <p>Scan the code with your authenticator app, or enter the secret there.</p>
        <img class="qr" src={totp.qr_code} alt="QR code of the secret" />
        <Code label="Secret" text={totp.secret} />
        <CodeInput />
      </FormDialog>
    );
  }
  return (
    <FormDialog title="Turn on two-factor authentication" submit="Continue" onSubmit={setUp}>
      <CurrentPassword />
    </FormDialog>
  );
}

function DisableTOTP() {
  const disable = (values: Values) =>
    api
      .post('/auth/totp/disable', { password: values.text('password'), code: readCode(values) })
      .then(() => 'Two-factor authentication is off');
  return (
    <FormDialog title="Turn off two-factor authentication" submit="Turn off" danger onSubmit={disable}>
      <CurrentPassword />
      <CodeInput recovery />
    </FormDialog>
  );
}
