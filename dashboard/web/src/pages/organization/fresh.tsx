// Dialogs whose action needs a fresh login.

import { useState } from 'preact/hooks';
import type { LoginSession, Me } from '../../api/accounts';
import { api } from '../../api/client';
import type { List } from '../../api/control';
import { invalid, send, toApiError } from '../../api/http';
import { session } from '../../api/session';
import { here, withQuery } from '../../lib/router';
import { FormDialog } from '../../ui/dialog';
import type { Values } from '../../ui/form';
import { CodeInput, CurrentPassword, readCode, useLoginOptions } from '../account/login';

const freshLoginMs = 5 * 60_000;

// All tabs share the time of the last confirmation. It only decides whether to ask: the server checks the session's age.
const confirmedAtKey = 'confirmed-at';
const recentlyConfirmed = () => Date.now() - Number(localStorage.getItem(confirmedAtKey)) < freshLoginMs;

async function logInAgain(email: string, values: Values) {
  try {
    await send('POST', '/auth/login', { body: { email, password: values.text('password'), code: readCode(values) } });
  } catch (failure) {
    const { code } = toApiError(failure);
    if (code === 'totp_required') throw invalid('code', 'That code is wrong or was already used.');
    throw code === 'unauthorized' ? invalid('password', 'That password is wrong.') : failure;
  }
}

async function endReplacedSession({ id }: LoginSession) {
  try {
    await api.delete(`/auth/sessions/${id}`);
  } catch (failure) {
    if (toApiError(failure).status !== 404)
      throw new Error('Your previous session could not be ended. Submit again, then end it on your account page.');
  }
}

const confirmsWithPassword = (me?: Me): me is Me => !!me?.has_local_password && !me.sso_session;

/**
 * A FormDialog that logs the user in again first, unless one did so recently or the login has just taken a recovery code.
 * Without a password, or in a session from the organization's provider, the user does that at the identity provider.
 */
export function FreshLoginDialog({ onSubmit, children, ...dialog }: Parameters<typeof FormDialog>[0]) {
  const { me } = session.get();
  const [confirmed, setConfirmed] = useState(() => recentlyConfirmed() || !!me?.recovery_login);
  async function confirm(email: string, values: Values) {
    const previous = (await api.get<List<LoginSession>>('/auth/sessions')).items.find((s) => s.current);
    await logInAgain(email, values);
    localStorage.setItem(confirmedAtKey, String(Date.now()));
    setConfirmed(true);
    // The browser has the new cookie by now, so other tabs stay logged in.
    if (previous) await endReplacedSession(previous);
  }
  async function submit(values: Values) {
    if (!confirmsWithPassword(me)) return onSubmit(values);
    if (!confirmed) await confirm(me.email, values);
    try {
      return await onSubmit(values);
    } catch (failure) {
      if (toApiError(failure).code !== 'fresh_login_required') throw failure;
      localStorage.removeItem(confirmedAtKey);
      setConfirmed(false);
      throw invalid('password', 'Your last confirmation has expired. Enter your password again.');
    }
  }
  return (
    <FormDialog {...dialog} onSubmit={submit}>
      {children}
      {!confirmsWithPassword(me) && <LogInAtProvider />}
      {confirmsWithPassword(me) && !confirmed && (
        <>
          <input hidden autocomplete="username" value={me.email} />
          <CurrentPassword />
          {me.totp_enabled && <CodeInput recovery />}
        </>
      )}
    </FormDialog>
  );
}

function LogInAtProvider() {
  const options = useLoginOptions();
  const { me } = session.get();
  const own = me?.sso_session ? me.sso_login_url : undefined;
  return (
    <p>
      This needs a login from the last five minutes.{' '}
      <a href={withQuery(own ?? '/auth/oidc/start', { next: here({}), fresh: 1 })}>
        Log in again with {own ? 'single sign-on' : options?.sso_name}
      </a>
    </p>
  );
}

/** Asks for the password, or else for a fresh login at the identity provider. */
export const ConfirmIdentity = () =>
  confirmsWithPassword(session.get().me) ? <CurrentPassword /> : <LogInAtProvider />;
