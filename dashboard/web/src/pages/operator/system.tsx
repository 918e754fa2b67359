import { admin, type GatewayStatus, type Job } from '../../api/control';
import { live, useQuery } from '../../api/query';
import { bytes, count, plural, sentence } from '../../lib/format';
import { Loaded, Notice } from '../../ui/feedback';
import { Card, Facts, Page, Stat } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Meter, Status, Time } from '../../ui/values';
import { CellList } from './cells';

export function System() {
  return (
    <Page title="System" about="The installation, as the gateway that serves this page sees it.">
      <Loaded query={useQuery<GatewayStatus>(admin`/status`, live)}>
        {({ redis, ...status }) => (
          <>
            {redis.state === 'degraded' && (
              <Notice tone="bad">This gateway cannot reach Redis and enforces its own share of each limit.</Notice>
            )}
            <dl class="stats">
              <Stat label="Tenants" value={count(status.tenants)} />
              <Stat label="Clusters" value={count(status.clusters)} />
              <Stat label="Cells" value={count(status.cells)} />
              <Stat label="Gateways" value={count(redis.gateways)} />
            </dl>
            <div class="columns">
              <Card title="This gateway">
                <Facts
                  of={{
                    Host: status.gateway,
                    Version: status.version,
                    Started: <Time at={status.started_at} />,
                    'Plans and keys loaded': <Time at={status.synced_at} />,
                  }}
                />
              </Card>
              <Card title="Redis" actions={<Status of={redis.state} />}>
                {redis.state === 'not_configured' ? (
                  <Notice tone="neutral">
                    Limits are counted in this gateway's memory. Set <code>redis.url</code> to share them between
                    gateways.
                  </Notice>
                ) : (
                  <Facts
                    of={{
                      Mode: sentence(redis.mode),
                      Problem: redis.problem ?? 'None',
                      'Cannot reach Redis': plural(redis.degraded_gateways.length, 'gateway'),
                    }}
                  />
                )}
              </Card>
            </div>
          </>
        )}
      </Loaded>
      <Card title="Cells">
        <CellList />
      </Card>
      <Card title="Deletions" about="Tenants and clusters are deleted in the background.">
        <ListTable<Job>
          label="Deletions"
          rowId={(j) => [j.kind, j.target, j.started_at]}
          url={admin`/jobs`}
          interval={live}
          columns={[
            {
              title: 'Target',
              cell: (j) => (
                <>
                  <strong>{j.target}</strong>
                  <small>{sentence(j.kind)}</small>
                </>
              ),
            },
            {
              title: 'State',
              kind: 'wrap',
              cell: (j) => (
                <>
                  <Status of={j.state} />
                  <small>{j.clusters.find((c) => c.failure)?.failure}</small>
                </>
              ),
            },
            {
              title: 'Progress',
              cell: (j) => (
                <>
                  <Meter label="Progress" share={j.progress} />
                  <small>
                    {plural(j.rows_removed, 'row')} removed, {bytes(j.bytes_left)} left
                  </small>
                </>
              ),
            },
            { title: 'Started', cell: (j) => <Time at={j.started_at} /> },
          ]}
        />
      </Card>
    </Page>
  );
}
