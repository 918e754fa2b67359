import type { Me } from '../../api/accounts';
import { api, logOut } from '../../api/client';
import { plural } from '../../lib/format';
import { Confirm, Dialog, DialogHost, FormButton, FormDialog, Opens } from '../../ui/dialog';
import { Notice, toastFailure } from '../../ui/feedback';
import type { Values } from '../../ui/form';
import { Card, Entrance } from '../../ui/layout';
import { Code } from '../../ui/values';
import { ConfirmIdentity } from '../organization/fresh';
import { CodeInput, readCode } from './login';
import { AllowPasswordsFirst, ConfirmBothFactors, mustKeepTOTP, obtainRecoveryCodes, RecoveryCodes } from './recovery';

export const TwoFactor = ({ me }: { me: Me }) => (
  <>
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
            <DisableTOTP me={me} />
          </Opens>
        ) : (
          <EnableTOTP />
        )
      }
    />
    {me.totp_enabled && <RecoveryCodes left={me.recovery_codes_left} />}
  </>
);

/** Takes the place of every page while the organization or the service requires a second factor that the user lacks. */
export function Enrolment({ me, onDone }: { me: Me; onDone: () => void }) {
  const leave = () => void logOut().catch(toastFailure);
  return (
    <>
      <Entrance title="Set up two-factor authentication">
        {me.totp_setup_required ? (
          <>
            <p>
              {me.is_operator ? 'This service' : 'Your organization'} requires a second factor. Add{' '}
              <strong>{me.email}</strong> to an authenticator app to continue.
            </p>
            <EnableTOTP />
            <button onClick={leave}>Log out</button>
          </>
        ) : (
          <>
            <p>You now have access.</p>
            <button class="primary" onClick={onDone}>
              Open the dashboard
            </button>
          </>
        )}
      </Entrance>
      <DialogHost />
    </>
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
    <FormButton
      label="Turn on"
      kind="primary"
      title="Turn on two-factor authentication"
      submit="Continue"
      onSubmit={setUp}
    >
      <ConfirmIdentity />
    </FormButton>
  );
}

function DisableTOTP({ me }: { me: Me }) {
  const disable = (values: Values) =>
    api
      .post('/auth/totp/disable', { password: values.text('password'), code: readCode(values) })
      .then(() => 'Two-factor authentication is off');
  const title = 'Turn off two-factor authentication';
  if (mustKeepTOTP(me))
    return (
      <Dialog title={title}>
        <p>
          You are the only owner who can log in if single sign-on fails, and that takes a second factor. To replace your
          device, <AllowPasswordsFirst /> turn it off, set it up again, and require single sign-on again.
        </p>
      </Dialog>
    );
  return (
    <Confirm
      title={title}
      submit="Turn off"
      count={`Your authenticator and ${plural(me.recovery_codes_left, 'recovery code')}`}
      onSubmit={disable}
    >
      {(me.tenant_requires_totp ?? me.service_requires_totp) && (
        <Notice tone="warn">
          It is required for your account. You will be logged out, and must set it up again at your next login.
        </Notice>
      )}
      {me.sso_required && me.owner && (
        <Notice tone="warn">
          Your organization requires single sign-on. Your password and its sessions stop working until you have logged
          in through the provider and turned two-factor authentication on again.
        </Notice>
      )}
      <ConfirmBothFactors />
    </Confirm>
  );
}
