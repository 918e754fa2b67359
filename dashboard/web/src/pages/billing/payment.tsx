import { toApiError } from '../../api/http';
import { openPaymentPage } from '../../api/payment';
import { session } from '../../api/session';
import { toast } from '../../ui/feedback';
import { useLoginOptions } from '../account/login';

/** Opens the operator's payment page, if there is one. */
export function PaymentButton() {
  if (!useLoginOptions()?.payment) return null;
  return (
    <button
      onClick={() => void openPaymentPage('billing').catch((error: unknown) => toast(toApiError(error).message, 'bad'))}
    >
      {session.get().me?.payment_missing ? 'Add payment details' : 'Payment details'}
    </button>
  );
}
