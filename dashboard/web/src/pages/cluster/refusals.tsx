import { Search } from 'lucide-preact';
import { admin } from '../../api/control';
import { limitOf } from '../../api/limits';
import { useQuery } from '../../api/query';
import { sentence } from '../../lib/format';
import { useParams } from '../../lib/router';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { Badge, Time } from '../../ui/values';

interface Refusal {
  at: string;
  code: string;
  status: number;
  message: string;
  source: string;
  route: string;
  cluster?: string;
  plan?: string;
  key?: { name: string; public_id: string };
  subject?: string;
  limit?: { name: string; limit: number; used: number; unit: string };
  fix: string;
  sampling: string;
}

export const ClusterRefusals = () => <Lookup title="Refusals" url="/api/console/refusals" />;
export const OperatorRefusals = () => <Lookup title="Refusal lookup" url={admin`/refusals`} />;

function Lookup({ title, url }: { title: string; url: string }) {
  const id = useParams().id?.trim();
  const query = useQuery<Refusal>(id ? `${url}/${encodeURIComponent(id)}` : null);
  return (
    <Page title={title} about="Find out why a request of the last 24 hours was refused, and what would fix it.">
      <Card>
        <Filters submit="Look up">
          <Input name="id" label="Request ID" initial={id} />
        </Filters>
        {!id && (
          <Empty title="Enter a request ID" icon={Search}>
            It is <code>request_id</code> in the error, and the <code>X-Queen-Request-Id</code> header.
          </Empty>
        )}
      </Card>
      {query.error?.status === 404 ? (
        <Notice tone="warn">{sentence(query.error.message)}</Notice>
      ) : (
        id && <Loaded query={query}>{(refusal) => <Explanation refusal={refusal} />}</Loaded>
      )}
    </Page>
  );
}

function limitFacts(limit: NonNullable<Refusal['limit']>) {
  const { label, kind } = limitOf(limit);
  // A batch above the burst has the name of a rate, but is a plain count.
  const format = kind.typed === 'rate' && !limit.unit.endsWith('_per_second') ? String : kind.format;
  return { Limit: `${label}: ${format(limit.limit)}`, Usage: format(limit.used) };
}

function Explanation({ refusal: r }: { refusal: Refusal }) {
  return (
    <>
      <Card title={r.code} about={r.message} actions={<Badge tone="bad">{r.status}</Badge>}>
        <Facts
          of={{
            Time: <Time at={r.at} />,
            Route: <code>{r.route}</code>,
            Cluster: r.cluster,
            Plan: r.plan,
            Credential: r.key ? `${r.key.name} (${r.key.public_id})` : r.subject,
            'Refused by': sentence(r.source),
            ...(r.limit && limitFacts(r.limit)),
          }}
        />
      </Card>
      <Notice>
        <strong>How to fix it.</strong> {r.fix}
      </Notice>
      <small>{r.sampling}</small>
    </>
  );
}
