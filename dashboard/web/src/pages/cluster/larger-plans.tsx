import type { Offer } from '../../api/billing';
import { listAll, type EffectiveLimits } from '../../api/control';
import { limitOf, showLimit, type Level } from '../../api/limits';
import { useQuery } from '../../api/query';
import { session } from '../../api/session';
import { href } from '../../lib/router';
import { Loaded } from '../../ui/feedback';
import { SupportLink } from '../../ui/support';

const offersShown = 3;

/** Tells a tenant how to get more of a limit: by a plan that it may choose, or else from the operator. */
export function LargerPlans({ level, effective }: { level: Level; effective: EffectiveLimits }) {
  const limit = limitOf(level);
  const overridden = limit.field in effective.overrides; // an override outlasts a change of plan
  const { me } = session.get();
  const mayChoose = !!me?.billing && !overridden;
  const query = useQuery(mayChoose ? '/api/console/plans' : null, undefined, listAll<Offer>);
  const valueIn = (offer: Offer) => offer.limits[limit.field] ?? Infinity;
  const isLarger = (offer: Offer) =>
    !offer.current && valueIn(offer) > (level.limit ?? Infinity) && (!limit.feature || offer.features[limit.feature]);
  const askOperator = (text: string) => (
    <p class="muted">
      {text} <SupportLink />
    </p>
  );
  if (overridden) return askOperator('The operator has set this limit for your cluster, and can raise it.');
  if (!mayChoose) return askOperator(`Ask the operator${me?.owner ? '' : ', or an owner of your organization'}.`);
  return (
    <Loaded query={query}>
      {(offers) => {
        const larger = offers.filter(isLarger).sort((a, b) => valueIn(a) - valueIn(b));
        if (!larger.length) return askOperator('No plan that you can choose allows more. Ask the operator.');
        return (
          <>
            {larger.slice(0, offersShown).map((offer) => (
              <p key={offer.code}>
                {showLimit(limit, offer.limits[limit.field])} on the plan <strong>{offer.name}</strong>
              </p>
            ))}
            <a class="button primary" href={href('billing')}>
              Compare plans
            </a>
          </>
        );
      }}
    </Loaded>
  );
}
