// The sidebar's links, the search that replaces them while it has text, and the tabs of related pages.
import { Boxes, Layers, type LucideIcon } from 'lucide-preact';
import type { RenderableProps } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { admin, type Cluster, type List } from '../api/control';
import { useQuery, type Query } from '../api/query';
import type { QueueSummary } from '../api/queues';
import { count } from '../lib/format';
import { readName, showName } from '../lib/names';
import { href, route, withQuery } from '../lib/router';
import { noteTyping } from '../lib/settled';
import { useStore } from '../lib/store';
import { resourceHref } from '../pages/operator/resource';
import { featureUsage } from './features';
import { allowedSections, audiences, listedSections } from './routes';

const matchesShown = 6;

interface Link {
  label: string;
  icon: LucideIcon;
  to: string;
  current?: boolean;
}

function useSections() {
  useStore(featureUsage);
  return listedSections(useStore(route).page);
}

/** The pages of the current section. Detail pages link to their parent instead. */
export function SectionTabs({ page }: { page: string }) {
  const section = useSections().find((s) => s.current);
  if (!section || section.pages.length < 2 || page.endsWith('/detail')) return null;
  return (
    <nav class="tabs" aria-label="Related pages">
      {section.pages.map(({ path, title }) => (
        <a key={path} href={href(path)} aria-current={path === section.current?.path ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}

export function Navigation({ operating }: { operating: boolean }) {
  const [typed, setTyped] = useState('');
  const input = useRef<HTMLInputElement>(null);
  const nav = useRef<HTMLElement>(null);
  useEffect(() => route.subscribe(() => setTyped('')), []);
  useEffect(() => {
    const focus = (event: KeyboardEvent) => {
      if (event.key !== 'k' || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      input.current?.focus();
      input.current?.select();
    };
    addEventListener('keydown', focus);
    return () => removeEventListener('keydown', focus);
  }, []);
  const text = readName(typed).toLowerCase();
  const entries = useSections()
    .filter((s) => (s.first.for === 'operator') === operating)
    .map((s) => ({ label: s.title, icon: s.icon, to: href(s.first.path), current: !!s.current }));
  return (
    <>
      <form
        role="search"
        onInput={noteTyping}
        onSubmit={(event) => {
          event.preventDefault();
          if (text) nav.current?.querySelector('a')?.click();
        }}
      >
        <input
          ref={input}
          type="search"
          aria-label="Find a page or queue"
          aria-keyshortcuts="Control+K Meta+K"
          placeholder={`Find a page or ${operating ? 'cluster' : 'queue'} (Ctrl+K)`}
          value={typed}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
      </form>
      <nav ref={nav} aria-label="Pages">
        {text ? <Matches text={text} /> : <Group links={entries} />}
      </nav>
    </>
  );
}

function Group({ title, links, children }: RenderableProps<{ title?: string; links: Link[] }>) {
  return (
    <div role="group" aria-label={title}>
      {title && <p>{title}</p>}
      {links.map(({ label, icon: Icon, to, current }) => (
        <a key={to} href={to} aria-current={current || undefined}>
          <Icon />
          <span>{label}</span>
        </a>
      ))}
      {children}
    </div>
  );
}

function Matches({ text }: { text: string }) {
  const matches = (title = '') => title.toLowerCase().includes(text);
  // Enter opens the first match, so a page's own title ranks above that of its section, and its start above the rest.
  const rank = ({ label }: Link) => Number(matches(label)) + Number(label.toLowerCase().startsWith(text));
  const pages = allowedSections()
    .flatMap(({ title, icon, pages }) =>
      pages.filter((p) => matches(p.title) || matches(title)).map((p) => ({ label: p.title, icon, to: href(p.path) })),
    )
    .sort((a, b) => rank(b) - rank(a));
  return (
    <>
      {pages.length > 0 && <Group title="Pages" links={pages} />}
      {audiences.queues() && <QueueMatches text={text} />}
      {audiences.operator() && <ClusterMatches text={text} />}
    </>
  );
}

/** Says why a group of matches is empty. */
const Absent = ({ query }: { query: Query<unknown> }) => (
  <small>{query.error ? 'Could not search' : query.data ? 'No matches' : 'Searching…'}</small>
);

function QueueMatches({ text }: { text: string }) {
  const query = useQuery<{ queues: QueueSummary[] }>('/api/v1/resources/queues');
  // The shortest come first, so that a name that is typed in full is never cut off.
  const names = (query.data?.queues ?? [])
    .map((q) => q.name)
    .filter((name) => name.toLowerCase().includes(text))
    .sort((a, b) => a.length - b.length);
  const link = (queue: string) => ({ label: showName(queue), icon: Layers, to: href('queues/detail', { queue }) });
  return (
    <Group title="Queues" links={names.slice(0, matchesShown).map(link)}>
      {!names.length && <Absent query={query} />}
      {names.length > matchesShown && <a href={href('queues', { q: text })}>Show all {count(names.length)}</a>}
    </Group>
  );
}

function ClusterMatches({ text }: { text: string }) {
  const query = useQuery<List<Cluster>>(withQuery(admin`/clusters`, { q: text, limit: matchesShown }));

  const link = ({ slug }: Cluster) => ({ label: slug, icon: Boxes, to: resourceHref({ kind: 'cluster', id: slug }) });
  return (
    <Group title="Clusters" links={query.data?.items.map(link) ?? []}>
      {!query.data?.items.length && <Absent query={query} />}
      {query.data?.next && <a href={href('admin/clusters', { q: text })}>Show all</a>}
    </Group>
  );
}
