import { Input } from '../../ui/form';

const keyboard = { inputMode: 'email', autocapitalize: 'none' };

/** A text field, because with type="email" browsers refuse or rewrite addresses that are not ASCII. */
export const EmailInput = ({ autocomplete = 'off' }: { autocomplete?: 'off' | 'username' }) => (
  <Input name="email" label="Email" autocomplete={autocomplete} required {...keyboard} />
);
