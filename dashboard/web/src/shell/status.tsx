// The notices above every page of a cluster that the operator has restricted, or that is about to be deleted.
import { currentCluster, isClosed, session } from '../api/session';
import { href, route } from '../lib/router';
import { PaymentButton } from '../pages/billing/payment';
import { Notice } from '../ui/feedback';
import { Page } from '../ui/layout';
import { SupportLink } from '../ui/support';
import { Time } from '../ui/values';
import { audiences } from './routes';

const states: Partial<Record<string, string>> = {
  grace: 'refuses pushes',
  push_blocked: 'refuses pushes',
  export_only: 'is open only for export',
  paused: 'is paused',
  suspended: 'is suspended',
  deleting: 'is being deleted',
};

export function StatusNotice() {
  const cluster = currentCluster();
  if (!cluster || (!isClosed() && !cluster.status_reason)) return null;
  return (
    <Notice tone="warn">
      <strong>This cluster {states[cluster.status]}.</strong>
      {cluster.status_reason && <p>{cluster.status_reason}</p>}
      <p>
        {isClosed() &&
          (audiences.billing() ? (
            <>
              You can still read its <a href={href('billing')}>cost and statements</a>.
            </>
          ) : audiences.admin() ? (
            'Ask the operator.'
          ) : (
            'Ask your admin or the operator.'
          ))}{' '}
        <SupportLink />
      </p>
    </Notice>
  );
}

/** Replaces the overview of a cluster that refuses all reads. The notice above it has the reason. */
export const ClosedOverview = () => (
  <Page title="Overview" about="The queues of this cluster cannot be read.">
    <div class="row">
      {audiences.billing() && (
        <>
          <PaymentButton />
          <a class="button" href={href('billing')}>
            Billing
          </a>
        </>
      )}
      {audiences.owner() && (
        <a class="button" href={href('organization')}>
          Organization
        </a>
      )}
    </div>
  </Page>
);

export function DeletionNotice() {
  const cluster = currentCluster();
  const { me } = session.get();
  const closing = me?.is_operator ? undefined : me?.tenant_delete_at;
  const at = cluster?.delete_at ?? closing;
  if (!at || cluster?.status === 'deleting' || !audiences.recipient()) return null;
  return (
    <Notice tone="warn">
      <strong>
        {at === closing ? 'This account is closed, and its data' : 'This cluster'} will be deleted on <Time at={at} />.
      </strong>{' '}
      {!isClosed() && 'Until then, data can be read but not added. '}
      {!audiences.owner()
        ? 'An owner can undo this.'
        : route.get().page !== 'organization' && <a href={href('organization')}>Undo</a>}
    </Notice>
  );
}
