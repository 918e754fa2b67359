import { Globe } from 'lucide-preact';
import { api } from '../../api/client';
import { sentence } from '../../lib/format';
import { ConfirmButton, FormButton, FormDialog, Opens } from '../../ui/dialog';
import { Empty } from '../../ui/feedback';
import { Input, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { actions } from '../../ui/table';
import { Badge, Code, Time } from '../../ui/values';

const url = '/api/console/domains';

const tones = { pending: 'warn', verified: 'info', active: 'good', failing: 'bad', expired: 'bad' } as const;

interface Domain {
  name: string;
  status: keyof typeof tones;
  txt_name: string;
  txt_value: string;
  target?: string;
  expires_at?: string;
  error?: string;
}

const verify = (domain: Domain) => api.post(`${url}/${domain.name}/verify`);

export function Domains() {
  return (
    <Card
      id="domains"
      title="Domains"
      about="Your own host names for this cluster's queue API."
      actions={<AddButton />}
    >
      <ListTable<Domain>
        label="Domains"
        rowId={(d) => d.name}
        url={url}
        interval={5000}
        empty={
          <Empty icon={Globe} title="No custom domains yet" guide="/docs/guides/custom-domains">
            Add a host name, then prove with a DNS record that it is yours.
          </Empty>
        }
        columns={[
          { title: 'Domain', cell: (d) => <strong>{d.name}</strong> },
          {
            title: 'Status',
            cell: (d) => <Badge tone={tones[d.status]}>{sentence(d.status)}</Badge>,
            note: (d) => d.error,
          },
          { title: 'CNAME target', cell: (d) => d.target ?? location.hostname },
          { title: 'Certificate expires', cell: (d) => <Time at={d.expires_at} /> },
          actions((d) => <RowActions of={d} />),
        ]}
      />
    </Card>
  );
}

function RowActions({ of: domain }: { of: Domain }) {
  const subject = { target: { Domain: domain.name }, count: '1 domain' };
  return (
    <>
      {domain.status === 'pending' && (
        <Opens label="Verify">
          <Records of={domain} />
        </Opens>
      )}
      {domain.error && (
        <ConfirmButton
          label="Try again"
          {...subject}
          harmless
          run={() => verify(domain)}
          done="Certificate order scheduled"
        >
          Orders the certificate again. Check first that {domain.name} points to this service.
        </ConfirmButton>
      )}
      <ConfirmButton
        label="Remove"
        title="Remove domain"
        {...subject}
        typed={domain.name}
        run={() => api.delete(`${url}/${domain.name}`)}
        done="Domain removed"
      >
        Clients that use this name lose access, and its certificate is deleted.
      </ConfirmButton>
    </>
  );
}

function AddButton() {
  async function add(values: Values) {
    const name = values.text('name');
    return <Records of={await api.post(url, { name })} />;
  }
  return (
    <FormButton label="New domain" submit="Add domain" onSubmit={add}>
      <Input name="name" label="Host name" required placeholder="queue.example.com" />
    </FormButton>
  );
}

function Records({ of: domain }: { of: Domain }) {
  return (
    <FormDialog
      title={`Verify ${domain.name}`}
      wide
      submit="Verify"
      onSubmit={() => verify(domain).then(() => 'Domain verified')}
    >
      <p>Create two records at your DNS provider. You can close this dialog and verify later.</p>
      <h3>1. A TXT record with this name and value</h3>
      <Code label="TXT name" text={domain.txt_name} />
      <Code label="TXT value" text={domain.txt_value} />
      <h3>2. A CNAME record from {domain.name} to</h3>
      <Code label="CNAME target" text={domain.target ?? location.hostname} />
    </FormDialog>
  );
}
