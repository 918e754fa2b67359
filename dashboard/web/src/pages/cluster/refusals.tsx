import { ShieldCheck } from 'lucide-preact';
import { admin } from '../../api/control';
import { allLimits, limitOf, showBurst } from '../../api/limits';
import { slow, useQuery } from '../../api/query';
import { duration, sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { here, setParams, useParams, withQuery } from '../../lib/router';
import { DocsLink } from '../../ui/docs';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input, Select } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import type { Column } from '../../ui/table';
import { Badge, Time } from '../../ui/values';

interface Refusal {
  request_id: string;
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
  reason?: string;
  issuer?: string;
  rules?: string[];
  keys_error?: string;
  limit?: { name: string; limit: number; used: number; unit: string; reset_s: number };
  fix: string;
  sampling: string;
}

export const OperatorRefusals = () => (
  <Page title="Refusal lookup" about="Find out why a request was refused, and what would fix it.">
    <Refusals url={admin`/refusals`} global />
  </Page>
);

const docsOf = ({ code }: Refusal) => `/docs/reference/errors#${code}`;

/** A batch that can never fit has the name of a rate, but exceeds that rate's burst. */
function labelOf(limit: NonNullable<Refusal['limit']>, code: string) {
  const { label } = limitOf(limit);
  return code === 'batch_exceeds_burst' ? `${label.replace(/ rate$/, '')} burst` : label;
}

function causeOf({ limit, reason, code }: Refusal) {
  if (limit) return `${sentence(labelOf(limit, code))} limit`;
  return reason ? `Token: ${reason.replaceAll('_', ' ')}` : sentence(code);
}

function credentialOf({ key, subject, issuer }: Refusal) {
  if (subject) return showName(subject);
  return key?.name ?? (issuer ? `A token of ${issuer}` : '–');
}

const columns: Column<Refusal>[] = [
  {
    title: 'Cause',
    cell: (r) => (
      <>
        <a href={here({ id: r.request_id })} onClick={() => document.getElementById('refusals')?.scrollIntoView()}>
          {causeOf(r)}
        </a>{' '}
        <Badge tone="bad">{r.status}</Badge>
        <small class="two-lines">{r.message}</small>
      </>
    ),
  },
  {
    title: 'Code',
    cell: (r) => (
      <DocsLink to={docsOf(r)}>
        <code>{r.code}</code>
      </DocsLink>
    ),
  },
  { title: 'Time', cell: (r) => <Time at={r.at} /> },
  { title: 'Route', cell: (r) => <code>{r.route}</code> },
  { title: 'Credential', cell: credentialOf },
];

const clusterColumn: Column<Refusal> = {
  title: 'Cluster',
  cell: (r) => (r.cluster ? <a href={here({ of: r.cluster })}>{r.cluster}</a> : '–'),
};

const causes = {
  '': 'All causes',
  ...Object.fromEntries(allLimits.flatMap(({ name, label }) => (name ? [[name, `${label} limit`] as const] : []))),
};

export function Refusals({ url, global }: { url: string; global?: boolean }) {
  const { of, refused_by: limit, ...params } = useParams();
  const id = params.id?.trim();
  const query = useQuery<Refusal>(id ? `${url}/${encodeURIComponent(id)}` : null);
  return (
    <div id="refusals" class="stack">
      {query.error?.status === 404 ? (
        <Notice tone="warn">{sentence(query.error.message)}</Notice>
      ) : (
        id && <Loaded query={query}>{(refusal) => <Explanation refusal={refusal} />}</Loaded>
      )}
      <Card
        title="Recent refusals"
        about="The last 24 hours, newest first. A flood is sampled, but the counts beside the limits are exact."
        actions={
          <Select
            name="refused_by"
            label="Refused by"
            hideLabel
            options={causes}
            value={limit ?? ''}
            onChange={(name) => setParams({ refused_by: name })}
          />
        }
      >
        <Filters submit="Look up">
          <Input name="id" label="Request ID" placeholder="request_id of the error" initial={id} />
          {global && <Input name="of" label="Cluster" placeholder="All" initial={of} />}
        </Filters>
        <ListTable<Refusal>
          label="Recent refusals"
          rowId={(r) => r.request_id}
          url={withQuery(url, { cluster: global ? of : undefined, limit_name: limit })}
          interval={slow}
          limit={global ? undefined : 5}
          columns={global ? [...columns, clusterColumn] : columns}
          empty={
            <Empty title={`No refusals ${limit ? 'by this limit ' : ''}in the last 24 hours`} icon={ShieldCheck} />
          }
        />
      </Card>
    </div>
  );
}

function limitFacts(limit: NonNullable<Refusal['limit']>, code: string): Record<string, string> {
  const label = labelOf(limit, code);
  if (code === 'batch_exceeds_burst')
    return { Limit: `${label}: ${showBurst(limit, limit.limit)}`, 'Size of the request': showBurst(limit, limit.used) };
  const { format } = limitOf(limit).kind;
  const allowed = `${label}: ${format(limit.limit)}`;
  if (limit.unit.endsWith('_per_second') && limit.reset_s)
    return { Limit: allowed, 'Retry after': duration(Math.ceil(limit.reset_s)) };
  return { Limit: allowed, Usage: format(limit.used) };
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
            Credential: r.key ? `${r.key.name} (${r.key.public_id})` : credentialOf(r),
            ...(r.reason && { Reason: <code>{r.reason}</code>, Issuer: r.issuer }),
            ...(r.rules && { 'Matching rules': r.rules.join(', ') }),
            ...(r.keys_error && { 'Cannot fetch keys': r.keys_error }),
            'Refused by': sentence(r.source),
            ...(r.limit && limitFacts(r.limit, r.code)),
          }}
        />
      </Card>
      <Notice>
        <strong>How to fix it.</strong> {r.fix} <DocsLink to={docsOf(r)}>About this error</DocsLink>
      </Notice>
      <small>{r.sampling}</small>
    </>
  );
}
