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
import { ClusterAudit, OperatorAudit } from '../pages/cluster/audit';
import { Keys } from '../pages/cluster/keys';
import { Overview } from '../pages/cluster/overview';
import { OperatorRefusals } from '../pages/cluster/refusals';
import { ClusterSettings } from '../pages/cluster/settings';
import { ClusterUsage, OperatorUsage } from '../pages/cluster/usage';
import { GettingStarted } from '../pages/cluster/start';
import { OperatorWebhookDetail, OperatorWebhooks, WebhookDetail } from '../pages/cluster/webhooks';
import { CellDetail } from '../pages/operator/cells';
import { ClusterDetail, Clusters } from '../pages/operator/clusters';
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

const Notifications = lazy(() => import('../pages/cluster/notifications').then((m) => m.Notifications));
const SchedulesAndTimers = lazy(() => import('../pages/queues/schedules').then((m) => m.SchedulesAndTimers));

/** Who may open a page. */
export const audiences = {
  queues: { allowed: () => standalone || !!currentCluster() },
  member: { allowed: () => !!currentCluster() },
  admin: { allowed: () => !standalone && can('admin') },
  adminOrOwner: { allowed: () => (!standalone && can('admin')) || !!session.get().me?.owner },
  operator: { allowed: () => !!session.get().me?.is_operator },
  billing: { allowed: () => (!!currentCluster() && !!session.get().me?.billing) || hasOnlyBilling() },
  owner: { allowed: () => !!session.get().me?.owner && !session.get().me?.is_operator },
  recipient: { allowed: () => !!currentCluster() || hasOnlyBilling() || !!session.get().me?.owner },
  user: { allowed: () => !standalone },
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

const sections: Section[] = [
  { icon: LayoutDashboard, pages: [{ path: '', title: 'Overview', for: 'queues', page: Overview }] },
  {
    title: 'Queues',
    icon: Layers,
    pages: [
      { path: 'queues', title: 'Queues', for: 'queues', page: Queues, detail: Queue },
      { path: 'groups', title: 'Consumer groups', for: 'queues', page: Groups, detail: GroupDetail },
      {
        path: 'messages',
        title: 'Jobs and messages',
        for: 'queues',
        page: AllJobs,
        detail: JobDetail,
        hidden: () => true,
      },
      { path: 'dead-letters', title: 'Dead letters', for: 'queues', page: AllJobs, hidden: () => true },
      {
        path: 'ephemeral',
        title: 'Ephemeral queues',
        for: 'queues',
        page: EphemeralQueues,
        detail: EphemeralDetail,
        hidden: unused('ephemeral'),
      },
      { path: 'traces', title: 'Traces', for: 'queues', page: Traces, hidden: unused('traces') },
    ],
  },
  {
    icon: CalendarClock,
    pages: [
      { path: 'schedules', title: 'Schedules and timers', for: 'member', page: SchedulesAndTimers },
      {
        path: 'timers',
        title: 'Timers',
        for: 'queues',
        page: SchedulesAndTimers,
        partOf: standalone ? undefined : 'schedules',
      },
    ],
  },
  { icon: Database, pages: [{ path: 'kv', title: 'Key-value store', for: 'queues', page: KeyValue }] },
  {
    icon: Waves,
    pages: [
      {
        path: 'streams',
        title: 'Streams',
        for: 'queues',
        page: Streams,
        detail: StreamDetail,
        hidden: unused('streams'),
      },
    ],
  },
  {
    title: 'Plan and usage',
    icon: Gauge,
    pages: [
      { path: 'usage', title: 'Plan and usage', for: 'member', page: ClusterUsage },
      { path: 'limits', title: 'Limits', for: 'member', page: ClusterUsage, partOf: 'usage' },
      { path: 'refusals', title: 'Refusals', for: 'member', page: ClusterUsage, partOf: 'usage' },
      {
        path: 'billing',
        title: 'Billing',
        for: 'billing',
        page: lazy(() => import('../pages/billing/billing').then((m) => m.Billing)),
        detail: lazy(() => import('../pages/billing/statements').then((m) => m.TenantStatement)),
      },
    ],
  },
  {
    title: 'Access',
    icon: KeyRound,
    pages: [
      { path: 'keys', title: 'API keys', for: 'admin', page: Keys },
      { path: 'people', title: 'People', for: 'adminOrOwner', page: People },
      { path: 'members', title: 'Members, owners and billing access', for: 'adminOrOwner', page: People, partOf: 'people' },
      { path: 'audit', title: 'Audit log', for: 'admin', page: ClusterAudit },
    ],
  },
  {
    title: 'Settings',
    icon: Settings,
    pages: [
      { path: 'settings', title: 'Settings', for: 'admin', page: ClusterSettings },
      { path: 'domains', title: 'Domains', for: 'admin', page: ClusterSettings, partOf: 'settings' },
      { path: 'notifications', title: 'Notifications', for: 'recipient', page: Notifications },
      {
        path: 'webhooks',
        title: 'Webhooks',
        for: 'admin',
        page: Notifications,
        detail: WebhookDetail,
        partOf: 'notifications',
      },
    ],
  },
  {
    icon: Building2,
    pages: [
      {
        path: 'organization',
        title: 'Organization',
        for: 'owner',
        page: lazy(() => import('../pages/organization/organization').then((m) => m.Organization)),
      },
    ],
  },
  { icon: Rocket, pages: [{ path: 'start', title: 'Getting started', for: 'queues', page: GettingStarted }] },
  {
    icon: LayoutDashboard,
    pages: [{ path: 'admin', title: 'Service overview', for: 'operator', page: OperatorOverview }],
  },
  {
    title: 'System',
    icon: Server,
    pages: [
      { path: 'admin/system', title: 'System', for: 'operator', page: System },
      {
        path: 'admin/cells',
        title: 'Cells',
        for: 'operator',
        page: System,
        detail: CellDetail,
        partOf: 'admin/system',
      },
      { path: 'admin/moves', title: 'Moves', for: 'operator', page: Moves },
    ],
  },
  {
    icon: Building2,
    pages: [{ path: 'admin/tenants', title: 'Tenants', for: 'operator', page: Tenants, detail: TenantDetail }],
  },
  {
    icon: Boxes,
    pages: [{ path: 'admin/clusters', title: 'Clusters', for: 'operator', page: Clusters, detail: ClusterDetail }],
  },
  {
    icon: SlidersHorizontal,
    pages: [{ path: 'admin/plans', title: 'Plans', for: 'operator', page: Plans, detail: PlanEditor }],
  },
  {
    title: 'Reports',
    icon: ChartLine,
    pages: [
      { path: 'admin/usage', title: 'Usage report', for: 'operator', page: OperatorUsage },
      { path: 'admin/refusals', title: 'Refusal lookup', for: 'operator', page: OperatorRefusals },
      {
        path: 'admin/statements',
        title: 'Statements',
        for: 'operator',
        page: lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatements)),
        detail: lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatement)),
        hidden: () => !session.get().me?.billing,
      },
    ],
  },
  {
    title: 'Access',
    icon: KeyRound,
    pages: [
      { path: 'admin/users', title: 'Users', for: 'operator', page: UserList, detail: UserDetail },
      { path: 'admin/keys', title: 'Operator keys', for: 'operator', page: OperatorKeys },
      { path: 'admin/audit', title: 'Global audit log', for: 'operator', page: OperatorAudit },
    ],
  },
  {
    icon: Webhook,
    pages: [
      {
        path: 'admin/webhooks',
        title: 'Operator webhooks',
        for: 'operator',
        page: OperatorWebhooks,
        detail: OperatorWebhookDetail,
      },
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
  'dead-letters': '/docs/guides/dead-letters',
  traces: '/docs/guides/trace-events',
  schedules: '/docs/guides/schedules',
  timers: '/docs/guides/timers',
  kv: '/docs/guides/kv',
  streams: '/docs/guides/streams',
  limits: '/docs/guides/handle-limits',
  refusals: '/docs/guides/refusals',
  usage: '/docs/guides/usage',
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

const routes: PageRoute[] = [
  ...sections.flatMap((s) => s.pages),
  { path: 'account', title: 'Account', for: 'user', page: Account },
];

/** The sections, reduced to the pages that the user may open. */
export const allowedSections = () =>
  sections.map((section) => ({ ...section, pages: section.pages.filter((p) => audiences[p.for].allowed()) }));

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
