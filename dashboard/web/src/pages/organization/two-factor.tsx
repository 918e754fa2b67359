import { api } from '../../api/client';
import { useQuery } from '../../api/query';
import { session } from '../../api/session';
import { href } from '../../lib/router';
import { Dialog, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { Card } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Time } from '../../ui/values';
import { FreshLoginDialog } from './fresh';

const url = '/api/console/two-factor';

interface UnenrolledMember {
  email: string;
  last_login_at: string | null;
  user_agent?: string;
}

export function TwoFactorRule() {
  return (
    <Loaded query={useQuery<{ required: boolean }>(url)}>
      {({ required }) => (
        <Card
          title="Two-factor authentication"
          about={
            required ? 'Required. Members without it have no access until they set it up.' : 'Optional for each member.'
          }
          actions={
            <Opens label={required ? 'Make optional' : 'Require'}>{required ? <MakeOptional /> : <Require />}</Opens>
          }
        >
          {required && <UnenrolledMembers />}
        </Card>
      )}
    </Loaded>
  );
}

const UnenrolledMembers = () => (
  <ListTable<UnenrolledMember>
    label="Members without a second factor"
    rowId={(m) => m.email}
    url={`${url}/missing`}
    empty={<Empty title="Every member has a second factor" />}
    columns={[
      { title: 'Not set up', cell: (m) => <strong>{m.email}</strong> },
      {
        title: 'Last login',
        cell: (m) => (
          <>
            <Time at={m.last_login_at} absent="Never" />
            <small title={m.user_agent}>{m.user_agent}</small>
          </>
        ),
      },
    ]}
  />
);

const setRule = (required: boolean) =>
  api.put(url, { required }).then(() => `Two-factor authentication is ${required ? 'required' : 'optional'}`);

function Require() {
  const { me } = session.get();
  const title = 'Require two-factor authentication';
  if (!me?.totp_enabled && !me?.is_operator)
    return (
      <Dialog title={title}>
        <p>
          First turn it on for <a href={href('account')}>your own account</a>.
        </p>
      </Dialog>
    );
  return (
    <FreshLoginDialog title={title} submit="Require" wide onSubmit={() => setRule(true)}>
      <p>
        Members without it are logged out now, and must set it up at their next login. Scripts that log in with their
        passwords stop working. API keys keep working.
      </p>
      <UnenrolledMembers />
    </FreshLoginDialog>
  );
}

const MakeOptional = () => (
  <FreshLoginDialog
    title="Make two-factor authentication optional"
    submit="Make optional"
    danger
    onSubmit={() => setRule(false)}
  >
    <p>Members who have not set it up regain their access. The others keep their second factor.</p>
  </FreshLoginDialog>
);
