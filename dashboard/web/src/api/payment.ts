// The hand-off to the operator's payment page.
import { useEffect } from 'preact/hooks';
import { route, setParams, withQuery, type Params } from '../lib/router';
import type { Offer } from './billing';
import { api } from './client';
import { session } from './session';

/** Whether the user must visit the payment page before choosing a plan. */
export const needsPayment = (offer?: Offer) => !!session.get().me?.payment_missing && isPriced(offer);

export const isPriced = ({ price }: Partial<Offer> = {}) =>
  [price?.monthly_fee, price?.per_million_messages, price?.per_gib_month].some((amount) => Number(amount) > 0);

/** Leaves for the payment page, which sends the user back to `page` with `params`. */
export async function openPaymentPage(page: 'billing' | 'organization', params: Params = {}) {
  const next = withQuery(page, { cluster: route.get().params.cluster, ...params });
  location.assign((await api.post<{ url: string }>('/api/console/payment-link', { next })).url);
  return 'Opening the payment page';
}

/** Calls `resume` once with the plan that the user chose before visiting the payment page, and its other parameters. */
export function useChosenPlan(offers: Offer[], resume: (offer: Offer, name?: string) => void) {
  useEffect(() => {
    const { plan, name } = route.get().params;
    if (!plan) return;
    setParams({ plan: undefined, name: undefined });
    const offer = offers.find((o) => o.code === plan && !o.current);
    if (offer) resume(offer, name);
  });
}
