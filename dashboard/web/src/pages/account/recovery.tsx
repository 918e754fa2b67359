import type { Me } from '../../api/accounts';
import { api } from '../../api/client';
import { isLost, toApiError } from '../../api/http';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { href } from '../../lib/router';
import { useStore } from '../../lib/store';
import { closeDialog, Confirm, Dialog, Opens } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import type { Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { Code } from '../../ui/values';
import { ConfirmIdentity } from '../organization/fresh';
import { CodeInput, readCode } from './login';

const fewCodes = 2;

function warnOfUnseenCodes(failure: unknown): never {
  const error = toApiError(failure);
  if (isLost(error)) error.message += ' Recovery codes may have been created but not shown, so create new ones.';
  throw error;
}

/** Posts to a route that returns recovery codes, and returns the dialog that shows them. */
export async function obtainRecoveryCodes(url: string, body: object) {
  const { recovery_codes: codes = [] } = await api
    .post<{ recovery_codes?: string[] }>(url, body)
    .catch(warnOfUnseenCodes);
  if (!codes.length) return 'Two-factor authentication is on';
  return (
    <Dialog title="Save your recovery codes">
      <p>
        If you lose your authenticator, each of these codes replaces it once. Keep them apart from your password. They
        are not shown again.
      </p>
      <Code label="Recovery codes" text={codes.join('\n')} />
      <div class="form-actions">
        <button class="primary" onClick={closeDialog}>
          I have saved them
        </button>
      </div>
    </Dialog>
  );
}

export const ConfirmBothFactors = () => (
  <>
    <ConfirmIdentity />
    {!useStore(session).me?.recovery_login && <CodeInput recovery />}
  </>
);

/** While single sign-on is required, one owner must stay able to log in without it, which takes a second factor. */
export const mustKeepTOTP = (me: Me) => !!me.sso_required && !!me.last_recovery_owner;

export const AllowPasswordsFirst = () => (
  <>
    first select <strong>Allow passwords</strong> under <a href={href('people')}>People</a>. You can then
  </>
);

export function RecoveryLoginNotice() {
  const { me } = useStore(session);
  if (!me?.recovery_login) return null;
  return (
    <Notice tone="warn">
      You logged in with {me.recovery_codes_left ? 'a' : 'your last'} recovery code. If you have lost your device,{' '}
      {mustKeepTOTP(me) && <AllowPasswordsFirst />} turn two-factor authentication off on{' '}
      <a href={href('account')}>your account page</a>, and set it up again.
      {mustKeepTOTP(me) && ' Then require single sign-on again.'}
    </Notice>
  );
}

export function RecoveryCodes({ left }: { left: number }) {
  const replace = (values: Values) =>
    obtainRecoveryCodes('/auth/totp/recovery-codes', { password: values.text('password'), code: readCode(values) });
  return (
    <Card
      title="Recovery codes"
      about={`${plural(left, 'unused code')}. Each replaces your authenticator app once.`}
      actions={
        <Opens label="New codes">
          <Confirm
            title="New recovery codes"
            harmless
            count={plural(left, 'unused code')}
            submit="Create codes"
            onSubmit={replace}
          >
            <p>Your earlier recovery codes stop working.</p>
            <ConfirmBothFactors />
          </Confirm>
        </Opens>
      }
    >
      {left <= fewCodes && (
        <Notice tone="warn">Create new codes, or only an operator can help if you lose your authenticator.</Notice>
      )}
    </Card>
  );
}
