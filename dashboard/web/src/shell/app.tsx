import { Lock, SearchX } from 'lucide-preact';
import type { RenderableProps } from 'preact';
import { useCallback, useErrorBoundary, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { api, setUser } from '../api/client';
import { admin } from '../api/control';
import { toApiError } from '../api/http';
import { useQuery, type Query } from '../api/query';
import { currentCluster, hasOnlyBilling, isClosed, session, standalone } from '../api/session';
import { href, navigate, route, setParams, useParams } from '../lib/router';
import { useStore } from '../lib/store';
import { TOTPRemovedNotice } from '../pages/account/account';
import { ForgotPassword, SetPassword } from '../pages/account/links';
import { Login, useLoginOptions } from '../pages/account/login';
import { RecoveryLoginNotice } from '../pages/account/recovery';
import { Enrolment } from '../pages/account/totp';
import { ClusterPauses } from '../pages/cluster/paused';
import { DialogHost } from '../ui/dialog';
import { PageGuide } from '../ui/docs';
import { Empty, Failure, Loaded, ToastHost } from '../ui/feedback';
import { CardPage, Page } from '../ui/layout';
import { lazy } from '../ui/lazy';
import { FeatureUsageLoader } from './features';
import { SectionTabs } from './navigation';
import { audiences, findRoute, guides } from './routes';
import { Sidebar } from './sidebar';
import { ClosedOverview, DeletionNotice, StatusNotice } from './status';

const SignUp = lazy(() => import('../pages/account/signup').then((m) => m.SignUp));

export function App() {
  return (
    <>
      <Screen />
      <ToastHost />
    </>
  );
}

function Screen() {
  const { page } = useStore(route);
  const { state } = useStore(session);
  if (standalone) return <Shell user={{}} />;
  if (page === 'invite' || page === 'reset') return <SetPassword key={location.hash} />;
  if (page === 'forgot') return <ForgotPassword />;
  if (page === 'signup') return <SignUp key={location.hash} />;
  // The login form takes the place of the page, so the address survives the login.
  return page === 'login' || state === 'out' || state === 'expired' ? <Login /> : <Authenticated />;
}

const userInterval = 60_000;

/** Keeps the user's roles current, and selects a cluster when the address names none. */
function Authenticated() {
  const { cluster } = useParams();
  const { me } = useStore(session);
  const load = useCallback(
    async (url: string, signal: AbortSignal) => setUser(await api.get(url, signal), cluster),
    [cluster],
  );
  const user = useQuery('/auth/me', userInterval, load);
  const named = (slug?: string | null) => me?.clusters.find((c) => c.slug === slug);
  // A cluster's own host name starts with its slug, and serves no other cluster.
  const preferred = named(location.hostname.split('.')[0]) ?? named(localStorage.getItem('cluster')) ?? me?.clusters[0];
  // Enrolment stays on screen after the block has ended, because it still shows the recovery codes.
  const [wasBlocked, setWasBlocked] = useState(false);
  const enrolling = wasBlocked || !!me?.totp_setup_required;
  useLayoutEffect(() => {
    if (enrolling) setWasBlocked(true);
    else if (audiences.owner() && !preferred && !route.get().page) navigate(href('organization'), { replace: true });
    else if (hasOnlyBilling() && !route.get().page) navigate(href('billing'), { replace: true });
    else if (cluster) localStorage.setItem('cluster', cluster);
    else if (preferred) setParams({ cluster: preferred.slug });
    else if (me?.is_operator && !route.get().page) navigate(href('admin'), { replace: true });
  }, [cluster, preferred, me, enrolling]);
  if (me && enrolling) return <Enrolment me={me} onDone={() => setWasBlocked(false)} />;
  if (!me || (!cluster && preferred))
    return (
      <main class="entrance">
        <Pending query={user} />
      </main>
    );
  return <Shell user={user} />;
}

const Pending = ({ query }: { query: Query<unknown> }) => <Loaded query={{ error: query.error }}>{() => null}</Loaded>;

/** Scrolls to a card once the page has loaded, because until then the cards above it grow. */
function revealCard(main: HTMLElement, id: string) {
  const observer = new MutationObserver(() => {
    const card = document.getElementById(id);
    if (!card || main.querySelector('.skeleton')) return;
    card.scrollIntoView({ block: 'nearest' });
    observer.disconnect();
  });
  observer.observe(main, { childList: true, subtree: true });
  return () => observer.disconnect();
}

/** Returns the id of the card that an address is about, if that is only a part of its page. */
function cardOf(page: string, params: Partial<Record<string, string>>) {
  const hasLimits = ['usage', 'limits'].includes(page);
  if (hasLimits && (params['refused_by'] || params['id'])) return 'refusals';
  if (hasLimits && params['view']) return 'usage';
  return findRoute(page)?.partOf && page;
}

function Shell({ user }: { user: Query<unknown> }) {
  const { page, params } = useStore(route);
  const main = useRef<HTMLElement>(null);
  // Each cluster and each resource gets a fresh page, so that no state carries over from another.
  const key = JSON.stringify([
    page,
    params.cluster,
    page.endsWith('/detail') && [params.id, params.queue, params.group],
  ]);
  const shown = useRef(key);
  useLayoutEffect(() => {
    if (shown.current === key) return;
    shown.current = key;
    main.current?.focus();
    scrollTo(0, 0);
  }, [key]);
  useLayoutEffect(() => {
    const card = cardOf(page, route.get().params);
    return main.current && card ? revealCard(main.current, card) : undefined;
  }, [key, page]);
  // The overview lists pauses under "Needs attention".
  const showsPauses = page && !['operator', 'user'].includes(findRoute(page)?.for ?? 'user') && audiences.queues();
  return (
    <div class="shell">
      <header>
        <button class="visually-hidden" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <Sidebar />
      </header>
      <div>
        <SectionTabs page={page} />
        <main ref={main} tabIndex={-1}>
          <TOTPRemovedNotice />
          <RecoveryLoginNotice />
          {showsPauses && !isClosed() && <ClusterPauses key={params.cluster} />}
          {findRoute(page)?.for !== 'operator' && (
            <>
              <StatusNotice />
              <DeletionNotice />
            </>
          )}
          <Content key={key} user={user} />
        </main>
      </div>
      {currentCluster() && !isClosed() && <FeatureUsageLoader key={params.cluster} />}
      <DialogHost />
    </div>
  );
}

function Content({ user }: { user: Query<unknown> }) {
  const [crash, retry] = useErrorBoundary() as [unknown, () => void];
  const { page, params } = route.get();
  const current = session.get();
  const found = findRoute(page);
  if (crash)
    return (
      <Page title="This page failed">
        <Failure error={toApiError(crash)} retry={retry} />
      </Page>
    );
  if (!found)
    return (
      <ErrorPage page="Page not found" icon={SearchX} title="There is no page at this address">
        <a href={href('')}>Go to the overview</a>
      </ErrorPage>
    );
  if (!page && isClosed()) return <ClosedOverview />;
  if (audiences[found.for]()) {
    const View = (page !== found.path && found.detail) || found.page;
    return found.for === 'operator' ? (
      <NeedsAdminAPI>
        <View />
      </NeedsAdminAPI>
    ) : (
      <PageGuide.Provider value={guides[found.path]}>
        <View />
      </PageGuide.Provider>
    );
  }
  if (current.state === 'in' && current.cluster !== params.cluster) return <Pending query={user} />;
  if (current.me && !current.me.clusters.length && !current.me.owner && !current.me.is_operator)
    return <NoOrganization />;
  const reason =
    standalone || currentCluster()
      ? 'This page is not available to you'
      : 'This cluster does not exist, or you are not a member';
  return (
    <ErrorPage page="No access" title={reason}>
      {standalone
        ? 'It needs a gateway.'
        : found.for === 'owner'
          ? 'Only an owner of the organization can open it. Ask an owner.'
          : 'Select another cluster, or ask an admin for access.'}
    </ErrorPage>
  );
}

const ErrorPage = ({ page, ...reason }: { page: string } & Parameters<typeof Empty>[0]) => (
  <CardPage title={page}>
    <Empty icon={Lock} {...reason} />
  </CardPage>
);

const NoOrganization = () => (
  <ErrorPage page="No access" title="You are not a member of any cluster">
    You can accept an invitation from any organization.{' '}
    {useLoginOptions()?.sign_up && <a href={href('signup', { cluster: undefined })}>Create your own</a>}
  </ErrorPage>
);

/** The admin API is absent from cluster hosts, and from all public listeners once it has a private one. */
function NeedsAdminAPI({ children }: RenderableProps<object>) {
  if (useQuery(admin`/status`).error?.status !== 404) return <>{children}</>;
  return (
    <ErrorPage page="Not available at this address" title="The admin API is served elsewhere">
      Open the dashboard on the private listener (<code>admin.addr</code>) if there is one, or else on a shared host of
      the gateway.
    </ErrorPage>
  );
}
