// Deleting a cluster, closing the account, and undoing both.
import type { RenderableProps } from 'preact';
import type { Me } from '../../api/accounts';
import { api } from '../../api/client';
import { live, useQuery } from '../../api/query';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { powerShellUtf8, visitorSystem } from '../../lib/platform';
import { Confirm, FormDialog, Opens } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import { SupportLink } from '../../ui/support';
import { Code } from '../../ui/values';
import { FreshLoginDialog } from './fresh';
import { useRightsPreview } from './rights';

const unixExport = (cluster: string) => `export QUEENCTL_URL=${location.origin}
export QUEENCTL_KEY=YOUR_API_KEY
queenctl export --cluster ${cluster} > config.yaml
queenctl tail QUEUE --all --json > QUEUE.jsonl`;

const powerShellExport = (cluster: string) => `# In PowerShell, in the folder of queenctl.exe
${powerShellUtf8}
$env:QUEENCTL_URL = '${location.origin}'
$env:QUEENCTL_KEY = 'YOUR_API_KEY'
./queenctl.exe export --cluster ${cluster} > config.yaml
./queenctl.exe tail QUEUE --all --json > QUEUE.jsonl`;

const exportCommands = visitorSystem() === 'windows' ? powerShellExport : unixExport;

/** Only a cluster's deletion changes rights, so a tenant's route has no preview. */
export const deletionPreview = (url: string) => (url.includes('/clusters/') ? `${url}/deletion-preview` : null);

interface DeleteProps {
  /** The cluster's or the tenant's route. */
  url: string;
  tenant: { slug: string; status: string; undo_days: number; priced_clusters: string[] };
  /** Without it, the whole account is closed. */
  cluster?: { slug: string; status: string };
}

export function DeleteDialog({ url, tenant, cluster, children }: RenderableProps<DeleteProps>) {
  const { slug } = cluster ?? tenant;
  const me = useQuery<Me>(cluster ? null : '/auth/me', live).data ?? session.get().me;
  const affected = cluster ? [cluster] : (me?.clusters ?? []);
  const clusters = affected.map((c) => c.slug);
  const unreadable = [cluster ?? tenant, ...affected].some(({ status }) => ['suspended', 'paused'].includes(status));
  const priced = tenant.priced_clusters.some((name) => !cluster || name === slug);
  const only = clusters.length === 1 ? clusters[0] : undefined;
  const preview = useRightsPreview(deletionPreview(url));
  return (
    <Confirm
      title={cluster ? 'Delete cluster' : 'Close account'}
      scope="organization"
      target={{ [only ? 'Cluster' : 'Clusters']: clusters.join(', ') }}
      count={plural(clusters.length, 'cluster')}
      typed={slug}
      frame={FreshLoginDialog}
      disabled={preview.pending}
      onSubmit={() => api.post(`${url}/deletion`, { confirm: slug }).then(() => 'Deletion scheduled')}
    >
      <p>
        {children} Pushes and charges stop now. You can undo this for <strong>{tenant.undo_days} days</strong>. After
        that, everything is deleted for good.
      </p>
      {preview.notice}
      <p>
        {priced &&
          "A plan's included amounts for this month shrink with the shorter time, so earlier usage can become chargeable. "}
        {preview.data?.frees_place
          ? 'This cluster is unused, so its place is free for a new cluster at once. Its name stays taken until it is gone, and an undo needs a free place.'
          : 'A deleted cluster counts towards your limit of clusters until it is gone, and at least until the month ends if it had messages this month.'}
      </p>
      <h3>Export your data first</h3>
      {unreadable ? (
        <Notice tone="warn">
          A suspended or paused cluster cannot be read. Ask the operator for an export. <SupportLink />
        </Notice>
      ) : (
        <>
          <p>
            You can read your data with the SDKs, the HTTP API or <code>queenctl</code>, the command-line client, which
            you can{' '}
            <a href="/docs/guides/installing-sdks#queenctl" target="_blank" rel="noreferrer">
              install from this server
            </a>
            . These commands save a cluster's configuration and one queue's messages. They need an API key with the
            scopes admin, consume and keys, and work until the data is deleted.
          </p>
          <Code label="Export commands" text={exportCommands(only ?? 'CLUSTER')} />
        </>
      )}
    </Confirm>
  );
}

interface UndoProps {
  label: string;
  url: string;
}

export const UndoDeletion = (props: UndoProps) => (
  <Opens label={props.label}>
    <UndoDialog {...props} />
  </Opens>
);

function UndoDialog({ label, url }: UndoProps) {
  const preview = useRightsPreview(deletionPreview(url), 'undo_warning');
  return (
    <FormDialog
      title={`${label}?`}
      submit={label}
      disabled={preview.pending}
      onSubmit={() => api.delete(`${url}/deletion`).then(() => 'Deletion undone')}
    >
      <p>
        The data stays, and pushes work again unless the operator has blocked them. The fee of a plan is also charged
        for the time since the deletion was requested.
      </p>
      {preview.notice}
    </FormDialog>
  );
}
