import { api } from '../../api/client';
import { refresh, slow, useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { can, currentCluster, isClosed, session } from '../../api/session';
import { plural } from '../../lib/format';
import { ConfirmButton } from '../../ui/dialog';
import { Loaded, Notice, toast } from '../../ui/feedback';
import { Checkbox, Form, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { actions, Table } from '../../ui/table';
import { Badge, Time } from '../../ui/values';
import { Webhooks } from './webhooks';

const url = '/api/console/notifications';

interface Settings {
  problems: boolean;
  muted: boolean;
  billing: boolean;
  reads_billing: boolean;
  available: boolean;
  daily_limit: number;
  waiting: number;
  failing: boolean;
  next_attempt_at?: string;
  findings: Finding[];
}

interface Finding {
  id: string;
  text: string;
  present: boolean;
  muted: boolean;
}

export function Notifications() {
  const query = useQuery<Settings>(url, slow);
  return (
    <Page title="Notifications" about="Where problems and other events are sent.">
      <Loaded query={query}>
        {(settings) => (
          <>
            <Delivery of={settings} />
            <Choices of={settings} />
            {settings.findings.length > 0 && <Mutes findings={settings.findings} />}
          </>
        )}
      </Loaded>
      {can('admin') && !isClosed() && <Webhooks />}
    </Page>
  );
}

/** Says why emails do not arrive. */
function Delivery({ of }: { of: Settings }) {
  if (!of.available)
    return <Notice tone="warn">No emails are sent, because the operator has set no mail server.</Notice>;
  if (!of.next_attempt_at) return null;
  return (
    <Notice tone="warn">
      {of.failing
        ? 'The last email to you could not be sent.'
        : 'You have reached a daily limit, so only new problems are sent.'}{' '}
      An email about {plural(of.waiting, 'update')} is due at <Time at={of.next_attempt_at} />.
    </Notice>
  );
}

function Choices({ of }: { of: Settings }) {
  const cluster = currentCluster()?.slug;
  async function save(values: Values) {
    const patch = {
      problems: values.has('problems'),
      ...(cluster && { muted: values.has('muted') }),
      ...(of.reads_billing && { billing: values.has('billing') }),
    };
    await values.saved(patchShown(url, of, patch));
    toast('Notifications saved');
    refresh();
  }
  return (
    <Card
      title={`Email to ${session.get().me?.email ?? 'you'}`}
      about={`After ${of.daily_limit} emails about a cluster in 24 hours, you get only new problems, and then a summary. Changes to your login and roles are always sent.`}
    >
      <Form submit="Save" onSubmit={save}>
        <Checkbox
          name="problems"
          label="Problems in my clusters"
          hint="When a line of Needs attention has lasted about a minute, and when it ends."
          initial={of.problems}
        />
        {cluster && (
          <Checkbox
            name="muted"
            label={`Mute ${cluster}`}
            hint="Leaves out the problems of this cluster only."
            initial={of.muted}
          />
        )}
        {of.reads_billing && (
          <Checkbox
            name="billing"
            label="Account and billing"
            hint="Suspensions and deletions, even of a muted cluster. Also statements, and changes of a plan or its price."
            initial={of.billing}
          />
        )}
      </Form>
    </Card>
  );
}

function Mutes({ findings }: { findings: Finding[] }) {
  return (
    <Card title="Findings" about="Mute a problem of this cluster that you expect. It stays under Needs attention.">
      <Table<Finding>
        label="Findings"
        rowId={(f) => f.id}
        rows={findings}
        columns={[
          { title: 'Finding', kind: 'wrap', cell: (f) => f.text },
          { title: 'State', cell: (f) => (f.present ? 'Present' : 'Not present') },
          { title: 'Email', cell: (f) => (f.muted ? <Badge tone="warn">Muted</Badge> : 'On') },
          actions((f) => <MuteButton of={f} />),
        ]}
      />
    </Card>
  );
}

function MuteButton({ of: { id, text, muted } }: { of: Finding }) {
  const subject = { target: { Finding: text }, count: '1 finding', harmless: true };
  const toggle = () => api.patch(url, muted ? { unmute_finding: id } : { mute_finding: id });
  return muted ? (
    <ConfirmButton {...subject} label="Unmute" run={toggle} done="Finding unmuted">
      You get the next email about this finding.
    </ConfirmButton>
  ) : (
    <ConfirmButton {...subject} label="Mute" run={toggle} done="Finding muted">
      You get no email about this finding until you unmute it, even if it grows or returns. A warning that becomes
      critical is still sent. Other people and webhooks are not affected.
    </ConfirmButton>
  );
}
