import { api } from '../../api/client';
import { admin, type List } from '../../api/control';
import { mapQuery, useQuery } from '../../api/query';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { href } from '../../lib/router';
import { Confirm, Dialog, Opens } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { Card } from '../../ui/layout';
import { Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { FreshLoginDialog } from './fresh';

interface Unenrolled {
  email: string;
  last_login_at: string | null;
  user_agent?: string;
}

const ruleOf = (tenant?: string) =>
  tenant ? { url: '/api/console/two-factor', who: 'member' } : { url: admin`/two-factor`, who: 'operator' };

/** The rule for the members of the selected organization or, without `tenant`, for operators. */
export function TwoFactorRule({ tenant }: { tenant?: string }) {
  const { url, who } = ruleOf(tenant);
  return (
    <Loaded query={useQuery<{ required: boolean }>(url)}>
      {({ required }) => (
        <Card
          title="Two-factor authentication"
          about={
            required
              ? `Required of every ${who}. Those without it have no access until they set it up.`
              : `Optional for each ${who}.`
          }
          actions={
            <Opens label={required ? 'Make optional' : 'Require'}>
              <ChangeRule tenant={tenant} required={!required} />
            </Opens>
          }
        />
      )}
    </Loaded>
  );
}

function ChangeRule({ tenant, required }: { tenant?: string; required: boolean }) {
  const { me } = session.get();
  const { url, who } = ruleOf(tenant);
  const missing = useQuery<List<Unenrolled>>(`${url}/missing?limit=1000`);
  const state = required ? 'required' : 'optional';
  const title = `Make two-factor authentication ${state}`;
  if (required && !me?.totp_enabled && !(tenant && me?.is_operator))
    return (
      <Dialog title={title}>
        <p>
          First turn it on for <a href={href('account')}>your own account</a>.
        </p>
      </Dialog>
    );
  return (
    <Confirm
      title={title}
      submit={required ? 'Require' : 'Make optional'}
      wide
      scope={tenant ? 'organization' : 'service'}
      target={{ Organization: tenant }}
      count={mapQuery(missing, (m) => `${m.next ? 'Over ' : ''}${plural(m.items.length, who)} without a second factor`)}
      frame={tenant ? FreshLoginDialog : undefined}
      onSubmit={() => api.put(url, { required }).then(() => `Two-factor authentication is ${state}`)}
    >
      <p>
        {required
          ? 'Those without it are logged out now, and must set it up at their next login. Scripts that log in with their passwords stop working. Keys keep working.'
          : 'Those without it regain their access. The others keep their second factor.'}
      </p>
      <Table<Unenrolled>
        label="People without a second factor"
        rows={missing.data?.items ?? []}
        rowId={(m) => m.email}
        empty=""
        columns={[
          { title: 'Not set up', cell: (m) => <strong>{m.email}</strong> },
          { title: 'Last login', cell: (m) => <Time at={m.last_login_at} absent="Never" /> },
          { title: 'Browser or program', kind: 'wrap', cell: (m) => m.user_agent ?? '–' },
        ]}
      />
    </Confirm>
  );
}
