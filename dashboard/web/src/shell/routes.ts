import {
  Activity,
  AlarmClock,
  Boxes,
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
import { can, currentCluster, session, standalone } from '../api/session';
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

/** Who may open a page, and the heading that it is listed under. */
export const audiences = {
  queues: { heading: '', allowed: () => standalone || !!currentCluster() },
  member: { heading: 'Manage', allowed: () => !!currentCluster() },
  admin: { heading: 'Manage', allowed: () => !standalone && can('admin') },
  operator: { heading: '', allowed: () => !!session.get().me?.is_operator },
  user: { heading: '', allowed: () => !standalone },
};

interface PageRoute {
  path: string;
  for: keyof typeof audiences;
  page: FunctionComponent;
  /** Served at path + "/detail". */
  detail?: FunctionComponent;
  nav?: [label: string, icon: LucideIcon];
}

export const routes: PageRoute[] = [
  { path: '', for: 'queues', page: Overview, nav: ['Overview', LayoutDashboard] },
  { path: 'queues', for: 'queues', page: Queues, detail: Queue, nav: ['Queues', Layers] },
  { path: 'messages', for: 'queues', page: Messages, detail: MessageDetail, nav: ['Messages', Mail] },
  { path: 'groups', for: 'queues', page: Groups, detail: GroupDetail, nav: ['Consumer groups', Workflow] },
  { path: 'dead-letters', for: 'queues', page: DeadLetters, nav: ['Dead letters', MailX] },
  { path: 'traces', for: 'queues', page: Traces, nav: ['Traces', Route] },
  { path: 'timers', for: 'queues', page: Timers, nav: ['Timers', AlarmClock] },
  { path: 'kv', for: 'queues', page: KeyValue, nav: ['Key-value store', Database] },
  { path: 'streams', for: 'queues', page: Streams, detail: StreamDetail, nav: ['Streams', Waves] },
  { path: 'ephemeral', for: 'queues', page: EphemeralQueues, detail: EphemeralDetail, nav: ['Ephemeral queues', Zap] },
  { path: 'start', for: 'queues', page: GettingStarted, nav: ['Getting started', Rocket] },
  { path: 'limits', for: 'member', page: LimitsPage, nav: ['Limits', Gauge] },
  { path: 'usage', for: 'member', page: ClusterUsage, nav: ['Usage', ChartLine] },
  { path: 'refusals', for: 'member', page: ClusterRefusals, nav: ['Refusals', ShieldX] },
  { path: 'keys', for: 'admin', page: Keys, nav: ['API keys', KeyRound] },
  { path: 'members', for: 'admin', page: Members, nav: ['Members', Users] },
  { path: 'domains', for: 'admin', page: Domains, nav: ['Domains', Globe] },
  { path: 'webhooks', for: 'admin', page: Webhooks, detail: WebhookDetail, nav: ['Webhooks', Webhook] },
  { path: 'audit', for: 'admin', page: ClusterAudit, nav: ['Audit log', ScrollText] },
  { path: 'settings', for: 'admin', page: ClusterSettings, nav: ['Settings', Settings] },
  { path: 'admin/system', for: 'operator', page: System, nav: ['System', Activity] },
  { path: 'admin/tenants', for: 'operator', page: Tenants, detail: TenantDetail, nav: ['Tenants', Building2] },
  { path: 'admin/clusters', for: 'operator', page: Clusters, detail: ClusterDetail, nav: ['Clusters', Boxes] },
  { path: 'admin/plans', for: 'operator', page: Plans, detail: PlanEditor, nav: ['Plans', SlidersHorizontal] },
  { path: 'admin/usage', for: 'operator', page: OperatorUsage, nav: ['Usage report', ChartLine] },
  { path: 'admin/refusals', for: 'operator', page: OperatorRefusals, nav: ['Refusal lookup', ShieldX] },
  { path: 'admin/cells', for: 'operator', page: Cells, detail: CellDetail, nav: ['Cells', Server] },
  { path: 'admin/users', for: 'operator', page: UserList, detail: UserDetail, nav: ['Users', UserCog] },
  { path: 'admin/keys', for: 'operator', page: OperatorKeys, nav: ['Operator keys', KeySquare] },
  {
    path: 'admin/webhooks',
    for: 'operator',
    page: OperatorWebhooks,
    detail: OperatorWebhookDetail,
    nav: ['Operator webhooks', Webhook],
  },
  { path: 'admin/audit', for: 'operator', page: OperatorAudit, nav: ['Global audit log', ScrollText] },
  { path: 'account', for: 'user', page: Account },
];

export const findRoute = (page: string) =>
  routes.find((r) => page === r.path || (r.detail && page === `${r.path}/detail`));
