import { parseEmail } from '../../lib/email';
import { Input, type Values } from '../../ui/form';

const keyboard = { inputMode: 'email', autocapitalize: 'none' };

/** A text field, because with type="email" browsers refuse or rewrite addresses that are not ASCII. */
export const EmailInput = ({ autocomplete = 'off' }: { autocomplete?: 'off' | 'username' }) => (
  <Input name="email" label="Email" autocomplete={autocomplete} required {...keyboard} />
);

/** Reads an address that may get a new account. It is sent as typed, which also finds an account in an older spelling. */
export function readNewEmail(values: Values) {
  values.parsed('email', 'Email', parseEmail);
  return values.text('email').trim();
}
