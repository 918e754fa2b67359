import { admin, type AuditEntry } from '../../api/control';
import { currentCluster, onOperatorPage } from '../../api/session';
import { utc } from '../../lib/format';
import { useParams, withQuery } from '../../lib/router';
import { Dialog, Opens } from '../../ui/dialog';
import { Filters, Input } from '../../ui/form';
import { Facts, CardPage } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions, type Column } from '../../ui/table';
import { Badge, Code, Time } from '../../ui/values';
import { actorOf, credentialOf, factsOf, inWords, subjectOf } from './audit-text';

const clusterHeading = {
  title: 'Audit log',
  about: 'Who logged in, deleted or moved data, or changed queues, keys, members and settings, newest first.',
};

const globalHeading = {
  title: 'Global audit log',
  about: 'Logins, administrative changes and destructive actions across all tenants, newest first.',
};

const factsShown = 3;

const scope: Column<AuditEntry> = {
  title: 'Tenant / cluster',
  cell: (e) => [e.tenant, e.cluster].filter(Boolean).join(' / ') || '–',
};

/** Besides its own entries and the organization's, a cluster's log has those of deleted clusters. */
const DeletedCluster = ({ of: { cluster, cluster_id } }: { of: AuditEntry }) =>
  cluster_id && cluster_id !== currentCluster()?.id ? <Badge>Deleted cluster {cluster}</Badge> : null;

export function AuditLog() {
  const global = onOperatorPage();
  const { q, actor, tenant, from, to } = useParams();
  const url = global ? admin`/audit` : '/api/console/audit';
  return (
    <CardPage {...(global ? globalHeading : clusterHeading)}>
      <Filters>
        <Input name="q" label="Search" placeholder="Action or target" initial={q} />
        <Input name="actor" label="Actor" placeholder="Part of an email or key name" initial={actor} />
        {global && <Input name="tenant" label="Tenant" placeholder="All" initial={tenant} />}
        <Input name="from" label="From" type="datetime-local" initial={from} />
        <Input name="to" label="To" type="datetime-local" initial={to} />
      </Filters>
      <ListTable<AuditEntry>
        label="Audit entries"
        rowId={(e) => [e.at, e.action, e.target]}
        url={withQuery(url, { q, actor, tenant, from: utc(from), to: utc(to) })}
        columns={[
          { title: 'Time', cell: (e) => <Time at={e.at} /> },
          {
            title: 'Action',
            cell: (e) => (
              <>
                <strong>{inWords(e.action)}</strong> {subjectOf(e)} {!global && <DeletedCluster of={e} />}
              </>
            ),
            note: (e) => factsOf(e).slice(0, factsShown).join(' · ') + (factsOf(e).length > factsShown ? ' · …' : ''),
          },
          { title: 'Actor', cell: actorOf, note: credentialOf },
          ...(global ? [scope] : []),
          actions((e) => (
            <Opens label="Details">
              <Dialog title={inWords(e.action)}>
                <Facts
                  of={{
                    Time: <Time at={e.at} />,
                    Action: <code>{e.action}</code>,
                    Actor: actorOf(e),
                    'Actor ID': e.actor_id,
                    Target: e.target,
                    Cluster: e.cluster,
                  }}
                />
                <Code label="Details" text={JSON.stringify(e.meta, null, 2)} />
              </Dialog>
            </Opens>
          )),
        ]}
      />
    </CardPage>
  );
}
