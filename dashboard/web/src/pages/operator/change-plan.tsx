import { useMemo, useState } from 'preact/hooks';
import { admin, type Cluster } from '../../api/control';
import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { Confirm, Opens } from '../../ui/dialog';
import { Loaded, Notice } from '../../ui/feedback';
import { PlanPreview } from './plan-preview';
import { PlanSelect } from './plans';

export const ChangePlanButton = ({ cluster }: { cluster: string }) => (
  <Opens label="Change plan">
    <ChangePlan slug={cluster} />
  </Opens>
);

/** The plan can be saved once its preview is on screen, or has failed: that must not block an urgent change. */
function ChangePlan({ slug }: { slug: string }) {
  const url = admin`/clusters/${slug}`;
  const query = useQuery<Cluster>(url);
  const [plan, setPlan] = useState('');
  const [previewed, setPreviewed] = useState<object>();
  const patch = useMemo(() => ({ plan }), [plan]);
  const changed = !!plan && plan !== query.data?.plan;
  return (
    <Confirm
      title="Change plan"
      target={{ Cluster: slug }}
      count="1 cluster"
      harmless
      wide
      disabled={!changed || previewed !== patch}
      onSubmit={() => patchShown(url, query.data ?? {}, patch, 'overrides', 'modes').then(() => 'Plan changed')}
    >
      <Loaded query={query}>
        {(cluster) => (
          <>
            <PlanSelect
              current={cluster.plan}
              hint={`Now ${cluster.plan}. Select another to see how it would have handled the last 24 hours.`}
              onChange={setPlan}
            />
            {Object.keys({ ...cluster.overrides, ...cluster.modes }).length > 0 && (
              <Notice>The cluster keeps its overrides, and the preview includes them.</Notice>
            )}
          </>
        )}
      </Loaded>
      {changed && <PlanPreview key={plan} url={`${url}/preview`} patch={patch} onSettled={setPreviewed} />}
    </Confirm>
  );
}
