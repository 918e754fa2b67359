import {
  Activity,
  AlarmClock,
  ArrowRightLeft,
  Boxes,
  CalendarClock,
  ChartLine,
  Building2,
  Database,
  Gauge,
  Globe,
  KeyRound,
  KeySquare,
  Layers,
  LayoutDashboard,
  Mail,
  MailX,
  Receipt,
  Rocket,
  Route,
  ScrollText,
  Server,
  Settings,
  ShieldX,
  SlidersHorizontal,
  UserCog,
  Users,
  Workflow,
  Waves,
  Webhook,
  Zap,
  type LucideIcon,
} from 'lucide-preact';
import type { FunctionComponent } from 'preact';
import { can, currentCluster, hasOnlyBilling, session, standalone } from '../api/session';
import { Account } from '../pages/account/account';
import { ClusterAudit, OperatorAudit } from '../pages/cluster/audit';
import { Domains } from '../pages/cluster/domains';
import { Keys } from '../pages/cluster/keys';
import { LimitsPage } from '../pages/cluster/limits';
import { Members } from '../pages/cluster/members';
import { Overview } from '../pages/cluster/overview';
import { ClusterRefusals, OperatorRefusals } from '../pages/cluster/refusals';
import { ClusterSettings } from '../pages/cluster/settings';
import { ClusterUsage, OperatorUsage } from '../pages/cluster/usage';
import { GettingStarted } from '../pages/cluster/start';
import { OperatorWebhookDetail, OperatorWebhooks, WebhookDetail, Webhooks } from '../pages/cluster/webhooks';
import { CellDetail, Cells } from '../pages/operator/cells';
import { ClusterDetail, Clusters } from '../pages/operator/clusters';
import { OperatorKeys } from '../pages/operator/keys';
import { Moves } from '../pages/operator/moves';
import { OperatorOverview } from '../pages/operator/overview';
import { PlanEditor, Plans } from '../pages/operator/plans';
import { System } from '../pages/operator/system';
import { TenantDetail, Tenants } from '../pages/operator/tenants';
import { UserDetail, UserList } from '../pages/operator/users';
import { DeadLetters } from '../pages/queues/dead-letters';
import { Queue } from '../pages/queues/detail';
import { EphemeralDetail, EphemeralQueues } from '../pages/queues/ephemeral';
import { GroupDetail, Groups } from '../pages/queues/groups';
import { KeyValue } from '../pages/queues/kv';
import { Queues } from '../pages/queues/list';
import { MessageDetail, Messages } from '../pages/queues/messages';
import { StreamDetail, Streams } from '../pages/queues/streams';
import { Timers } from '../pages/queues/timers';
import { Traces } from '../pages/queues/traces';
import { lazy } from '../ui/lazy';

/** Who may open a page. */
export const audiences = {
  queues: { allowed: () => standalone || !!currentCluster() },
  member: { allowed: () => !!currentCluster() },
  admin: { allowed: () => !standalone && can('admin') },
  operator: { allowed: () => !!session.get().me?.is_operator },
  billing: { allowed: () => (!!currentCluster() && !!session.get().me?.billing) || hasOnlyBilling() },
  user: { allowed: () => !standalone },
};

type Group = 'Queues' | 'Features' | 'Plan' | 'Administration' | 'Customers';

interface PageRoute {
  path: string;
  for: keyof typeof audiences;
  page: FunctionComponent;
  /** Served at path + "/detail". */
  detail?: FunctionComponent;
  nav?: [label: string, icon: LucideIcon, group?: Group];
  /** Leaves the page out of the navigation. */
  hidden?: () => boolean;
}

export const routes: PageRoute[] = [
  { path: '', for: 'queues', page: Overview, nav: ['Overview', LayoutDashboard] },
  { path: 'start', for: 'queues', page: GettingStarted, nav: ['Getting started', Rocket] },
  { path: 'queues', for: 'queues', page: Queues, detail: Queue, nav: ['Queues', Layers, 'Queues'] },
  { path: 'groups', for: 'queues', page: Groups, detail: GroupDetail, nav: ['Consumer groups', Workflow, 'Queues'] },
  { path: 'messages', for: 'queues', page: Messages, detail: MessageDetail, nav: ['Messages', Mail, 'Queues'] },
  { path: 'dead-letters', for: 'queues', page: DeadLetters, nav: ['Dead letters', MailX, 'Queues'] },
  { path: 'traces', for: 'queues', page: Traces, nav: ['Traces', Route, 'Queues'] },
  {
    path: 'schedules',
    for: 'member',
    page: lazy(() => import('../pages/queues/schedules').then((m) => m.Schedules)),
    nav: ['Schedules', CalendarClock, 'Queues'],
  },
  { path: 'timers', for: 'queues', page: Timers, nav: ['Timers', AlarmClock, 'Features'] },
  { path: 'kv', for: 'queues', page: KeyValue, nav: ['Key-value store', Database, 'Features'] },
  { path: 'streams', for: 'queues', page: Streams, detail: StreamDetail, nav: ['Streams', Waves, 'Features'] },
  {
    path: 'ephemeral',
    for: 'queues',
    page: EphemeralQueues,
    detail: EphemeralDetail,
    nav: ['Ephemeral queues', Zap, 'Features'],
  },
  { path: 'limits', for: 'member', page: LimitsPage, nav: ['Limits', Gauge, 'Plan'] },
  { path: 'usage', for: 'member', page: ClusterUsage, nav: ['Usage', ChartLine, 'Plan'] },
  {
    path: 'billing',
    for: 'billing',
    page: lazy(() => import('../pages/billing/billing').then((m) => m.Billing)),
    detail: lazy(() => import('../pages/billing/statements').then((m) => m.TenantStatement)),
    nav: ['Billing', Receipt, 'Plan'],
  },
  { path: 'refusals', for: 'member', page: ClusterRefusals, nav: ['Refusals', ShieldX, 'Plan'] },
  { path: 'keys', for: 'admin', page: Keys, nav: ['API keys', KeyRound, 'Administration'] },
  { path: 'members', for: 'admin', page: Members, nav: ['Members', Users, 'Administration'] },
  { path: 'domains', for: 'admin', page: Domains, nav: ['Domains', Globe, 'Administration'] },
  {
    path: 'webhooks',
    for: 'admin',
    page: Webhooks,
    detail: WebhookDetail,
    nav: ['Webhooks', Webhook, 'Administration'],
  },
  { path: 'audit', for: 'admin', page: ClusterAudit, nav: ['Audit log', ScrollText, 'Administration'] },
  { path: 'settings', for: 'admin', page: ClusterSettings, nav: ['Settings', Settings, 'Administration'] },
  { path: 'admin', for: 'operator', page: OperatorOverview, nav: ['Service overview', LayoutDashboard] },
  { path: 'admin/system', for: 'operator', page: System, nav: ['System', Activity] },
  { path: 'admin/cells', for: 'operator', page: Cells, detail: CellDetail, nav: ['Cells', Server] },
  { path: 'admin/moves', for: 'operator', page: Moves, nav: ['Moves', ArrowRightLeft] },
  {
    path: 'admin/tenants',
    for: 'operator',
    page: Tenants,
    detail: TenantDetail,
    nav: ['Tenants', Building2, 'Customers'],
  },
  {
    path: 'admin/clusters',
    for: 'operator',
    page: Clusters,
    detail: ClusterDetail,
    nav: ['Clusters', Boxes, 'Customers'],
  },
  {
    path: 'admin/plans',
    for: 'operator',
    page: Plans,
    detail: PlanEditor,
    nav: ['Plans', SlidersHorizontal, 'Customers'],
  },
  { path: 'admin/usage', for: 'operator', page: OperatorUsage, nav: ['Usage report', ChartLine, 'Customers'] },
  {
    path: 'admin/statements',
    for: 'operator',
    page: lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatements)),
    detail: lazy(() => import('../pages/billing/statements').then((m) => m.OperatorStatement)),
    nav: ['Statements', Receipt, 'Customers'],
    hidden: () => !session.get().me?.billing,
  },
  { path: 'admin/refusals', for: 'operator', page: OperatorRefusals, nav: ['Refusal lookup', ShieldX, 'Customers'] },
  {
    path: 'admin/users',
    for: 'operator',
    page: UserList,
    detail: UserDetail,
    nav: ['Users', UserCog, 'Administration'],
  },
  { path: 'admin/keys', for: 'operator', page: OperatorKeys, nav: ['Operator keys', KeySquare, 'Administration'] },
  {
    path: 'admin/webhooks',
    for: 'operator',
    page: OperatorWebhooks,
    detail: OperatorWebhookDetail,
    nav: ['Operator webhooks', Webhook, 'Administration'],
  },
  {
    path: 'admin/audit',
    for: 'operator',
    page: OperatorAudit,
    nav: ['Global audit log', ScrollText, 'Administration'],
  },
  { path: 'account', for: 'user', page: Account },
];

export const findRoute = (page: string) =>
  routes.find((r) => page === r.path || (r.detail && page === `${r.path}/detail`));
