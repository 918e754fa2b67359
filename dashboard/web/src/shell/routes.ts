import {
  Boxes,
  Building2,
  CalendarClock,
  ChartLine,
  Database,
  Gauge,
  KeyRound,
  Layers,
  LayoutDashboard,
  Rocket,
  Server,
  Settings,
  SlidersHorizontal,
  Waves,
  Webhook,
  type LucideIcon,
} from 'lucide-preact';
import type { FunctionComponent } from 'preact';
import { can, currentCluster, hasOnlyBilling, session, standalone } from '../api/session';
import { Account } from '../pages/account/account';
import { AuditLog } from '../pages/cluster/audit';
import { Keys } from '../pages/cluster/keys';
import { Overview } from '../pages/cluster/overview';
import { OperatorRefusals } from '../pages/cluster/refusals';
import { ClusterSettings } from '../pages/cluster/settings';
import { ClusterUsage, OperatorUsage } from '../pages/cluster/usage';
import { GettingStarted } from '../pages/cluster/start';
import { OperatorWebhookDetail, OperatorWebhooks, WebhookDetail } from '../pages/cluster/webhooks';
import { OperatorBacklogs } from '../pages/operator/backlogs';
import { CellDetail } from '../pages/operator/cells';
import { ClusterDetail, Clusters } from '../pages/operator/clusters';
import { OperatorFindings } from '../pages/operator/findings';
import { OperatorKeys } from '../pages/operator/keys';
import { Moves } from '../pages/operator/moves';
import { OperatorOverview } from '../pages/operator/overview';
import { PlanEditor, Plans } from '../pages/operator/plans';
import { System } from '../pages/operator/system';
import { TenantDetail, Tenants } from '../pages/operator/tenants';
import { UserDetail, UserList } from '../pages/operator/users';
import { People } from '../pages/organization/people';
import { Queue } from '../pages/queues/detail';
import { EphemeralDetail, EphemeralQueues } from '../pages/queues/ephemeral';
import { GroupDetail, Groups } from '../pages/queues/groups';
import { JobDetail } from '../pages/queues/job';
import { AllJobs } from '../pages/queues/jobs';
import { KeyValue } from '../pages/queues/kv';
import { Queues } from '../pages/queues/list';
import { StreamDetail, Streams } from '../pages/queues/streams';
import { Traces } from '../pages/queues/traces';
import { lazy } from '../ui/lazy';
import { unused } from './features';

const Billing = lazy(() => import('../pages/billing/billing').then((m) => m.Billing));
const TenantStatement = lazy(() => import('../pages/billing/statements').then((m) => m.TenantStatement));
const OperatorStatements = lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatements));
const OperatorStatement = lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatement));
const Organization = lazy(() => import('../pages/organization/organization').then((m) => m.Organization));
const Notifications = lazy(() => import('../pages/cluster/notifications').then((m) => m.Notifications));
const SchedulesAndTimers = lazy(() => import('../pages/queues/schedules').then((m) => m.SchedulesAndTimers));

/** Who may open a page. */
export const audiences = {
  queues: () => standalone || !!currentCluster(),
  member: () => !!currentCluster(),
  admin: () => !standalone && can('admin'),
  adminOrOwner: () => (!standalone && can('admin')) || !!session.get().me?.owner,
  operator: () => !!session.get().me?.is_operator,
  billing: () => (!!currentCluster() && !!session.get().me?.billing) || hasOnlyBilling(),
  owner: () => !!session.get().me?.owner && !session.get().me?.is_operator,
  recipient: () => !!currentCluster() || hasOnlyBilling() || !!session.get().me?.owner,
  user: () => !standalone,
};

interface PageRoute {
  path: string;
  title: string;
  for: keyof typeof audiences;
  page: FunctionComponent;
  /** Served at path + "/detail". */
  detail?: FunctionComponent;
  /** Leaves the page out of the navigation unless it is open. The search still finds it. */
  hidden?: () => boolean;
  /** Makes this the address and name of one card of the page with that path. The card's id is `path`. */
  partOf?: string;
}

/** An entry of the sidebar. Several pages become tabs; a single one gives the entry its title. */
interface Section {
  title?: string;
  icon: LucideIcon;
  pages: PageRoute[];
}

type Extras = Pick<PageRoute, 'detail' | 'hidden' | 'partOf'>;

function page(path: string, title: string, audience: PageRoute['for'], view: FunctionComponent, extras?: Extras) {
  return { path, title, for: audience, page: view, ...extras };
}

const sections: Section[] = [
  { icon: LayoutDashboard, pages: [page('', 'Overview', 'queues', Overview)] },
  {
    title: 'Queues',
    icon: Layers,
    pages: [
      page('queues', 'Queues', 'queues', Queues, { detail: Queue }),
      page('groups', 'Consumer groups', 'queues', Groups, { detail: GroupDetail }),
      page('messages', 'Jobs and messages', 'queues', AllJobs, { detail: JobDetail, hidden: () => true }),
      page('dead-letters', 'Dead letters', 'queues', AllJobs, { hidden: () => true }),
      page('ephemeral', 'Ephemeral queues', 'queues', EphemeralQueues, {
        detail: EphemeralDetail,
        hidden: unused('ephemeral'),
      }),
      page('traces', 'Traces', 'queues', Traces, { hidden: unused('traces') }),
    ],
  },
  {
    icon: CalendarClock,
    pages: [
      page('schedules', 'Schedules and timers', 'member', SchedulesAndTimers),
      page('timers', 'Timers', 'queues', SchedulesAndTimers, { partOf: standalone ? undefined : 'schedules' }),
    ],
  },
  { icon: Database, pages: [page('kv', 'Key-value store', 'queues', KeyValue)] },
  {
    icon: Waves,
    pages: [page('streams', 'Streams', 'queues', Streams, { detail: StreamDetail, hidden: unused('streams') })],
  },
  {
    title: 'Plan and usage',
    icon: Gauge,
    pages: [
      page('usage', 'Plan and usage', 'member', ClusterUsage),
      page('limits', 'Limits', 'member', ClusterUsage, { partOf: 'usage' }),
      page('refusals', 'Refusals', 'member', ClusterUsage, { partOf: 'usage' }),
      page('billing', 'Billing', 'billing', Billing, { detail: TenantStatement }),
    ],
  },
  {
    title: 'Access',
    icon: KeyRound,
    pages: [
      page('keys', 'API keys', 'admin', Keys),
      page('people', 'People', 'adminOrOwner', People),
      page('members', 'Members, owners and billing access', 'adminOrOwner', People, { partOf: 'people' }),
      page('audit', 'Audit log', 'adminOrOwner', AuditLog),
    ],
  },
  {
    title: 'Settings',
    icon: Settings,
    pages: [
      page('settings', 'Settings', 'admin', ClusterSettings),
      page('domains', 'Domains', 'admin', ClusterSettings, { partOf: 'settings' }),
      page('notifications', 'Notifications', 'recipient', Notifications),
      page('webhooks', 'Webhooks', 'admin', Notifications, { detail: WebhookDetail, partOf: 'notifications' }),
    ],
  },
  { icon: Building2, pages: [page('organization', 'Organization', 'owner', Organization)] },
  { icon: Rocket, pages: [page('start', 'Getting started', 'queues', GettingStarted)] },
  { icon: LayoutDashboard, pages: [page('admin', 'Service overview', 'operator', OperatorOverview)] },
  {
    title: 'System',
    icon: Server,
    pages: [
      page('admin/system', 'System', 'operator', System),
      page('admin/cells', 'Cells', 'operator', System, { detail: CellDetail, partOf: 'admin/system' }),
      page('admin/moves', 'Moves', 'operator', Moves),
    ],
  },
  { icon: Building2, pages: [page('admin/tenants', 'Tenants', 'operator', Tenants, { detail: TenantDetail })] },
  { icon: Boxes, pages: [page('admin/clusters', 'Clusters', 'operator', Clusters, { detail: ClusterDetail })] },
  { icon: SlidersHorizontal, pages: [page('admin/plans', 'Plans', 'operator', Plans, { detail: PlanEditor })] },
  {
    title: 'Reports',
    icon: ChartLine,
    pages: [
      page('admin/usage', 'Usage report', 'operator', OperatorUsage),
      page('admin/findings', 'Findings', 'operator', OperatorFindings),
      page('admin/backlogs', 'Backlogs', 'operator', OperatorBacklogs),
      page('admin/refusals', 'Refusal lookup', 'operator', OperatorRefusals),
      page('admin/statements', 'Statements', 'operator', OperatorStatements, {
        detail: OperatorStatement,
        hidden: () => !session.get().me?.billing,
      }),
    ],
  },
  {
    title: 'Access',
    icon: KeyRound,
    pages: [
      page('admin/users', 'Users', 'operator', UserList, { detail: UserDetail }),
      page('admin/keys', 'Operator keys', 'operator', OperatorKeys),
      page('admin/audit', 'Global audit log', 'operator', AuditLog),
    ],
  },
  {
    icon: Webhook,
    pages: [
      page('admin/webhooks', 'Operator webhooks', 'operator', OperatorWebhooks, { detail: OperatorWebhookDetail }),
    ],
  },
];

/** The guide to each of the tenants' pages and its detail page. The manual that gateways serve has no operators' part. */
export const guides: Partial<Record<string, string>> = {
  '': '/docs/guides/dashboard',
  queues: '/docs/guides/concepts',
  groups: '/docs/guides/consume',
  ephemeral: '/docs/guides/ephemeral',
  messages: '/docs/guides/failing-jobs',
  'dead-letters': '/docs/guides/failing-jobs#recover-dead-letters',
  traces: '/docs/guides/job-tracing#record-trace-events',
  schedules: '/docs/guides/schedules',
  timers: '/docs/guides/delayed-jobs#timers',
  kv: '/docs/guides/kv',
  streams: '/docs/guides/streams',
  limits: '/docs/guides/handle-limits',
  refusals: '/docs/guides/handle-limits#find-out-why-a-request-was-refused',
  usage: '/docs/guides/plans-and-billing#see-and-export-usage',
  billing: '/docs/guides/plans-and-billing',
  keys: '/docs/guides/authentication',
  people: '/docs/guides/organization',
  members: '/docs/guides/organization',
  audit: '/docs/guides/audit-log',
  settings: '/docs/guides/authentication',
  domains: '/docs/guides/custom-domains',
  webhooks: '/docs/guides/webhooks',
  notifications: '/docs/guides/notifications',
  organization: '/docs/guides/organization',
  start: '/docs/',
  account: '/docs/guides/dashboard',
};

const routes: PageRoute[] = [...sections.flatMap((s) => s.pages), page('account', 'Account', 'user', Account)];

/** The sections, reduced to the pages that the user may open. */
export const allowedSections = () =>
  sections.map((section) => ({ ...section, pages: section.pages.filter((p) => audiences[p.for]()) }));

/** The entries of the navigation while `page` is open. `current` is set in the one that contains it. */
export function listedSections(page: string) {
  const open = findRoute(page);
  return allowedSections().flatMap(({ title, icon, pages: allowed }) => {
    const pages = allowed.filter((p) => !p.partOf && (p === open || !p.hidden?.()));
    const current = pages.find((p) => p === open || p.path === open?.partOf);
    const [first] = pages;
    return first ? [{ title: title && pages.length > 1 ? title : first.title, icon, first, pages, current }] : [];
  });
}

export const findRoute = (page: string) =>
  routes.find((r) => page === r.path || (r.detail && page === `${r.path}/detail`));
