import { Webhook as WebhookIcon } from 'lucide-preact';
import { api } from '../../api/client';
import { admin } from '../../api/control';
import { live, useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { session } from '../../api/session';
import { href, navigate, useParams } from '../../lib/router';
import { Confirm, ConfirmButton, Dialog, FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { AmountInput, Choices, Fieldset, Input, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions, Table } from '../../ui/table';
import { Badges, Code, Status, Time } from '../../ui/values';
import { useLoginOptions } from '../account/login';

interface Webhook {
  id: string;
  url: string;
  events: string[];
  active: boolean;
  secret?: string;
  last_status?: string;
  failing_since?: string;
  last_error?: string;
  thresholds?: Partial<Record<'lag_messages' | 'lag_seconds' | 'dead_letters', number>>;
}

interface Attempt {
  at: string;
  duration_ms: number;
  status?: number;
  error?: string;
}

interface Delivery {
  id: string;
  type: string;
  data: object;
  status: string;
  attempts: Attempt[];
  next_attempt_at?: string;
  created_at: string;
}

/** Whose webhooks a page shows. */
interface Owner {
  title: string;
  about: string;
  page: string;
  url: string;
  events: Record<string, string>;
}

const cluster: Owner = {
  title: 'Webhooks',
  about: "Send this cluster's problems and other events to Slack, or signed to your own service.",
  page: 'webhooks',
  url: '/api/console/webhooks',
  events: {
    'finding.opened': 'A line of Needs attention has lasted about a minute',
    'finding.resolved': 'That problem has ended',
    'cluster.plan_changed': 'Another plan, or a new price',
    'quota.threshold_reached': 'Monthly messages, storage or a count at 80, 90 or 100%',
    'cluster.status_changed': 'For example paused or suspended',
    'messages.expired': 'An age limit removed unfinished messages',
    'key.expiring': 'Seven days and one day ahead',
    'certificate.expiring': 'Seven days and one day ahead',
  },
};

/** Only a cluster's webhooks have thresholds. Setting one selects its event. */
function Thresholds({ of: initial = {} }: { of: Webhook['thresholds'] }) {
  const field = (name: keyof typeof initial, label: string, kind: 'count' | 'seconds', hint: string) => (
    <AmountInput name={name} label={label} kind={kind} min={0} placeholder="Off" hint={hint} initial={initial[name]} />
  );
  return (
    <Fieldset legend="Alert above">
      {field('lag_messages', 'Backlog', 'count', 'Jobs of one group')}
      {field('lag_seconds', 'Backlog age', 'seconds', 'Age for one group')}
      {field('dead_letters', 'Dead letters', 'count', 'In one queue; 0 alerts on the first')}
    </Fieldset>
  );
}

function readThresholds(values: Values) {
  const thresholds = {
    lag_messages: values.number('lag_messages'),
    lag_seconds: values.number('lag_seconds'),
    dead_letters: values.number('dead_letters'),
  };
  const alerts = [
    ...((thresholds.lag_messages ?? thresholds.lag_seconds) === undefined ? [] : ['alert.lag']),
    ...(thresholds.dead_letters === undefined ? [] : ['alert.dead_letters']),
  ];
  return { thresholds, alerts };
}

const operator: Owner = {
  title: 'Operator webhooks',
  about: 'Signed notifications about all clusters, operator keys and shared certificates.',
  page: 'admin/webhooks',
  url: admin`/webhooks`,
  events: { ...cluster.events, 'cluster.deleted': 'A deletion has finished' },
};

export const Webhooks = () => <List owner={cluster} />;
export const WebhookDetail = () => <Detail owner={cluster} />;
export const OperatorWebhooks = () => (
  <Page title={operator.title}>
    <List owner={operator} />
  </Page>
);
export const OperatorWebhookDetail = () => <Detail owner={operator} />;

function statusOf(hook: Webhook) {
  if (!hook.active) return 'disabled';
  return hook.failing_since ? 'failing' : 'active';
}

const result = (attempt?: Attempt) => (attempt?.status ? `HTTP ${attempt.status}` : (attempt?.error ?? '–'));

const reveal = ({ secret = '' }: Webhook) => (
  <Dialog title="Signing secret" wide>
    <Notice tone="warn">Copy the secret now. It is not shown again.</Notice>
    <Code label="Secret" text={secret} />
    <p>Verify requests with any Standard Webhooks library.</p>
  </Dialog>
);

function Editor({ owner, hook }: { owner: Owner; hook?: Webhook }) {
  const signUp = useLoginOptions()?.sign_up && owner === operator;
  const options = {
    ...owner.events,
    ...(session.get().me?.billing && { 'statement.issued': "A month's statement is ready" }),
    ...(signUp && { 'tenant.signed_up': 'Someone has created a tenant' }),
  };
  const all = Object.keys(options);
  async function save(values: Values) {
    const events = values.checked('events');
    const { thresholds, alerts } = readThresholds(values);
    if (!events.length && !alerts.length) throw new Error('Choose at least one event.');
    const body = {
      url: values.text('url'),
      events: all.every((event) => events.includes(event)) ? [] : [...events, ...alerts],
      thresholds,
    };
    if (!hook) return reveal(await api.post(owner.url, body));
    await patchShown(`${owner.url}/${hook.id}`, hook, body);
    return 'Webhook saved';
  }
  return (
    <FormDialog title={hook ? 'Edit webhook' : 'New webhook'} submit="Save" onSubmit={save}>
      <Input
        name="url"
        label="URL"
        required
        placeholder="https://example.com/hooks"
        hint="The URL of a Slack incoming webhook works too. For Slack, select only the two finding events."
        initial={hook?.url}
      />
      <Choices
        name="events"
        legend="Events"
        options={options}
        initial={hook?.events.length ? hook.events.filter((event) => !event.startsWith('alert.')) : all}
      />
      {owner === cluster && <Thresholds of={hook?.thresholds} />}
    </FormDialog>
  );
}

function List({ owner }: { owner: Owner }) {
  const create = (
    <Opens label="New webhook" kind="create">
      <Editor owner={owner} />
    </Opens>
  );
  return (
    <Card id="webhooks" title="Webhooks" about={owner.about} actions={create}>
      <ListTable<Webhook>
        label="Webhooks"
        rowId={(w) => w.id}
        url={owner.url}
        interval={live}
        empty={
          <Empty icon={WebhookIcon} title="No webhooks yet" guide="/docs/guides/webhooks">
            Add a URL to be notified when jobs fail, a quota runs out or a key expires.
          </Empty>
        }
        columns={[
          { title: 'URL', cell: (w) => <a href={href(`${owner.page}/detail`, { id: w.id })}>{w.url}</a> },
          { title: 'Events', cell: (w) => (w.events.length ? <Badges of={w.events} /> : 'All') },
          { title: 'Status', cell: (w) => <Status of={statusOf(w)} />, note: (w) => w.active && w.last_error },
          { title: 'Last delivery', cell: (w) => (w.last_status ? <Status of={w.last_status} /> : '–') },
        ]}
      />
    </Card>
  );
}

function Detail({ owner }: { owner: Owner }) {
  const url = `${owner.url}/${encodeURIComponent(useParams().id ?? '')}`;
  const query = useQuery<Webhook>(url, live);
  const buttons = query.data && <Buttons owner={owner} hook={query.data} />;
  return (
    <Page title="Webhook" about={query.data?.url} parent={[owner.title, owner.page]} actions={buttons}>
      <Loaded query={query}>
        {({ active, failing_since, last_error }) => (
          <>
            {!active && <Notice tone="warn">This webhook is disabled and receives no events.</Notice>}
            {active && failing_since && (
              <Notice tone="bad">
                Every attempt since <Time at={failing_since} /> has failed. The last one ended with: {last_error}
              </Notice>
            )}
            <Deliveries url={`${url}/deliveries`} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Buttons({ owner, hook }: { owner: Owner; hook: Webhook }) {
  const url = `${owner.url}/${hook.id}`;
  const subject = { target: { Webhook: hook.url }, count: '1 webhook' };
  const remove = () => api.delete(url).then(() => navigate(href(owner.page)));
  return (
    <>
      <ConfirmButton
        label="Send test"
        {...subject}
        harmless
        run={() => api.post(`${url}/test`)}
        done="Test event queued"
      >
        Sends an event of type webhook.test.
      </ConfirmButton>
      <Opens label="Edit">
        <Editor owner={owner} hook={hook} />
      </Opens>
      <ConfirmButton
        {...subject}
        harmless={!hook.active}
        label={hook.active ? 'Disable' : 'Enable'}
        run={() => api.patch(url, { active: !hook.active })}
        done="Webhook saved"
      >
        While a webhook is disabled, its pending deliveries wait and new events are not recorded.
      </ConfirmButton>
      <Opens label="Rotate secret">
        <Confirm
          {...subject}
          title="Rotate secret"
          submit="Rotate"
          onSubmit={() => api.post<Webhook>(`${url}/rotate`).then(reveal)}
        >
          <p>For 24 hours, requests are signed with both the new secret and the current one.</p>
        </Confirm>
      </Opens>
      <ConfirmButton
        label="Delete"
        title="Delete webhook"
        {...subject}
        typed="delete"
        run={remove}
        done="Webhook deleted"
      >
        This also deletes its pending deliveries and its log.
      </ConfirmButton>
    </>
  );
}

function Deliveries({ url }: { url: string }) {
  return (
    <Card title="Deliveries" about="Failed requests are retried for about a day. The log is kept for 30 days.">
      <ListTable<Delivery>
        label="Deliveries"
        rowId={(d) => d.id}
        url={url}
        interval={live}
        empty={<Empty title="No deliveries yet" />}
        columns={[
          { title: 'Created', cell: (d) => <Time at={d.created_at} /> },
          { title: 'Event', cell: (d) => <code>{d.type}</code> },
          { title: 'Status', cell: (d) => <Status of={d.status} /> },
          { title: 'Last result', cell: (d) => result(d.attempts[0]) },
          { title: 'Next attempt', cell: (d) => <Time at={d.next_attempt_at} /> },
          actions((d) => (
            <>
              <Opens label="Inspect">
                <Attempts of={d} />
              </Opens>
              <ConfirmButton
                label="Resend"
                target={{ Event: d.type, ID: d.id }}
                count="1 delivery"
                harmless
                run={() => api.post(`${url}/${d.id}/resend`)}
                done="Delivery queued"
              >
                Sends this event again with the same webhook-id.
              </ConfirmButton>
            </>
          )),
        ]}
      />
    </Card>
  );
}

function Attempts({ of: { id, type, data, attempts } }: { of: Delivery }) {
  return (
    <Dialog title={type} wide>
      <p>
        Sent with webhook-id <code>{id}</code>
      </p>
      <Code label="Event data" text={JSON.stringify(data, null, 2)} />
      <Table<Attempt>
        label="Attempts"
        rowId={(a) => a.at}
        rows={attempts}
        columns={[
          { title: 'Time', cell: (a) => <Time at={a.at} /> },
          { title: 'Result', cell: result },
          { title: 'Duration', cell: (a) => `${a.duration_ms} ms` },
        ]}
      />
    </Dialog>
  );
}
