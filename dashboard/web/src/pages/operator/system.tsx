import { admin, type GatewayStatus, type Job } from '../../api/control';
import { live, useQuery } from '../../api/query';
import { bytes, plural, sentence } from '../../lib/format';
import { Loaded, Notice } from '../../ui/feedback';
import { Card, Facts, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Meter, Status, Time } from '../../ui/values';
import { Cells } from './cells';

const Redis = ({ of: redis }: { of: GatewayStatus['redis'] }) => (
  <>
    <Status of={redis.state} />
    <small>
      {redis.state === 'not_configured'
        ? "Limits are counted in this gateway's memory. Set redis.url to share them between gateways."
        : `${sentence(redis.mode)}. ${plural(redis.degraded_gateways.length, 'gateway')} cannot reach it.`}
    </small>
    <small>{redis.problem}</small>
  </>
);

export function System() {
  return (
    <Page title="System" about="The installation, as the gateway that serves this page sees it.">
      <Loaded query={useQuery<GatewayStatus>(admin`/status`, live)}>
        {({ redis, ...status }) => (
          <>
            {redis.state === 'degraded' && (
              <Notice tone="bad">This gateway cannot reach Redis and enforces its own share of each limit.</Notice>
            )}
            <Card
              title={plural(redis.gateways, 'gateway')}
              about={`Serving ${plural(status.clusters, 'cluster')} of ${plural(status.tenants, 'tenant')}.`}
            >
              <Facts
                of={{
                  'This gateway': `${status.gateway}, version ${status.version}`,
                  Started: <Time at={status.started_at} />,
                  'Plans and keys loaded': <Time at={status.synced_at} />,
                  Redis: <Redis of={redis} />,
                }}
              />
            </Card>
          </>
        )}
      </Loaded>
      <Cells />
      <Card title="Deletions" about="Tenants and clusters are deleted in the background.">
        <ListTable<Job>
          label="Deletions"
          rowId={(j) => [j.kind, j.target, j.started_at]}
          url={admin`/jobs`}
          interval={live}
          columns={[
            { title: 'Target', cell: (j) => <strong>{j.target}</strong>, note: (j) => sentence(j.kind) },
            {
              title: 'State',
              kind: 'wrap',
              cell: (j) => <Status of={j.state} />,
              note: (j) => j.clusters.find((c) => c.failure)?.failure,
            },
            {
              title: 'Progress',
              cell: (j) => <Meter label="Progress" share={j.progress} />,
              note: (j) => `${plural(j.rows_removed, 'row')} removed, ${bytes(j.bytes_left)} left`,
            },
            { title: 'Started', cell: (j) => <Time at={j.started_at} /> },
          ]}
        />
      </Card>
    </Page>
  );
}
