import { BookOpen, ChevronsUpDown, LifeBuoy, LogOut, Menu, Moon, Sun } from 'lucide-preact';
import { useEffect, useState } from 'preact/hooks';
import type { Me } from '../api/accounts';
import { logOut } from '../api/client';
import { toApiError } from '../api/http';
import { currentCluster, session } from '../api/session';
import { href, route } from '../lib/router';
import { useStore } from '../lib/store';
import { theme, toggleTheme } from '../lib/theme';
import { Dialog, openDialog } from '../ui/dialog';
import { DocsLink } from '../ui/docs';
import { toast } from '../ui/feedback';
import { IconButton } from '../ui/layout';
import { SupportLink } from '../ui/support';
import { NoMatches, SearchBox, Table } from '../ui/table';
import { Badges } from '../ui/values';
import { Navigation } from './navigation';
import { findRoute } from './routes';

export function Sidebar() {
  const { me } = useStore(session);
  const dark = useStore(theme) === 'dark';
  const [open, setOpen] = useState(false); // on phones
  useEffect(() => route.subscribe(() => setOpen(false)), []);
  const cluster = currentCluster();
  const active = findRoute(useStore(route).page);
  const operating = !!me?.is_operator && (active?.for === 'operator' || !me.clusters.length);
  const leave = () =>
    void logOut().catch((error: unknown) => toast(`Could not log out. ${toApiError(error).message}`, 'bad'));
  return (
    <div class={open ? 'sidebar open' : 'sidebar'}>
      <div class="brand">
        Queengate
        {cluster && !operating && <span class="badge info">{cluster.slug}</span>}
        <button aria-label="Menu" aria-expanded={open} onClick={() => setOpen(!open)}>
          <Menu />
        </button>
      </div>
      {me?.is_operator && me.clusters.length > 0 && (
        <div class="segmented">
          <a href={href('')} aria-current={!operating || undefined}>
            Cluster
          </a>
          <a href={href('admin')} aria-current={operating || undefined}>
            Operator
          </a>
        </div>
      )}
      {me && me.clusters.length > 0 && !operating && (
        <button class="cluster-switch" title="Switch cluster" onClick={() => openDialog(<ClusterPicker me={me} />)}>
          <span>
            {cluster?.slug ?? 'Select a cluster'}
            {cluster && <small>Organization {cluster.tenant_slug}</small>}
          </span>
          <ChevronsUpDown />
        </button>
      )}
      <Navigation operating={operating} />
      {me && !operating && (
        <div class="sidebar-docs">
          <DocsLink to="/docs/">
            <BookOpen />
            Manual
          </DocsLink>
          <DocsLink to="/docs/api">API reference</DocsLink>
        </div>
      )}
      <SupportLink>
        <LifeBuoy />
        Support
      </SupportLink>
      <div class="sidebar-footer">
        {me ? (
          <a href={href('account')} title="Your account">
            {me.name || me.email}
          </a>
        ) : (
          <span>Standalone broker</span>
        )}
        <IconButton icon={dark ? Sun : Moon} label={dark ? 'Light theme' : 'Dark theme'} onClick={toggleTheme} />
        {me && <IconButton icon={LogOut} label="Log out" onClick={leave} />}
      </div>
    </div>
  );
}

const clustersShown = 10;

function ClusterPicker({ me }: { me: Me }) {
  const [q, setQ] = useState('');
  const matches = me.clusters.filter((c) => `${c.slug} ${c.tenant_slug}`.includes(q.toLowerCase()));
  return (
    <Dialog title="Switch cluster">
      <SearchBox label="Clusters" value={q} onInput={setQ} />
      <Table
        label="Clusters"
        rowId={(c) => c.slug}
        rows={matches.slice(0, clustersShown)}
        empty={<NoMatches />}
        columns={[
          { title: 'Cluster', cell: (c) => <a href={href('', { cluster: c.slug })}>{c.slug}</a> },
          { title: 'Tenant', cell: (c) => c.tenant_slug },
          { title: 'Your role', cell: (c) => <Badges of={c.roles} /> },
        ]}
      />
      {matches.length > clustersShown && (
        <small>{matches.length - clustersShown} more match. Type to narrow the list.</small>
      )}
      {me.more_clusters && (
        <p>
          This list has only the first {me.clusters.length} clusters.{' '}
          {me.is_operator ? (
            <a href={href('admin/clusters', { q })}>Search all clusters</a>
          ) : (
            q && <a href={href('', { cluster: q })}>Open {q}</a>
          )}
        </p>
      )}
    </Dialog>
  );
}
