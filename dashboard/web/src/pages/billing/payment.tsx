import { openPaymentPage } from '../../api/payment';
import { session } from '../../api/session';
import { toastFailure } from '../../ui/feedback';
import { useLoginOptions } from '../account/login';

/** Opens the operator's payment page, if there is one. */
export function PaymentButton() {
  if (!useLoginOptions()?.payment) return null;
  return (
    <button onClick={() => void openPaymentPage('billing').catch(toastFailure)}>
      {session.get().me?.payment_missing ? 'Add payment details' : 'Payment details'}
    </button>
  );
}
