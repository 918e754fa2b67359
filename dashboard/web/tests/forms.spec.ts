// Every form saves through api/save.ts. Each row here is one kind of form, with the same events happening around it.
import type { Dashboard } from './support/dashboard';
import { expect, password, test, type Tenant } from './support/fixtures';
import { interceptSave } from './support/saves';
import type { Client, Server } from './support/server';

type Fields = Parameters<Dashboard['fill']>[0];
type Request = [method: string, path: string, body?: object];

interface Form {
  name: string;
  /** The API of `create`, `change`, `unrelated`, `remove` and `read`. SLUG in a path is the tenant, and ID is what `create` returned. */
  api: 'queues' | 'admin';
  operator?: boolean;
  create?: Request;
  /** Opens the form. */
  open: (ui: Dashboard, names: { slug: string; id: string }) => Promise<void>;
  fields: Fields;
  /** The button of a form that has a review before `submit`. */
  review?: string;
  submit?: string;
  /** Someone else's change to a value that the form shows. */
  change: Request;
  /** A change to the same resource that the form does not show. */
  unrelated?: Request;
  remove?: Request;
  read: string;
  /** What the resource contains after the form was saved. */
  saved: Record<string, unknown>;
  /** A request that sets optional values, the labels of their fields, and the JSON that must be gone once those are emptied. */
  optional?: [set: Request, labels: string[], gone: RegExp];
}

const issuer = { issuer: 'https://id.test', audience: 'q', rules: [{ claim: 'c', value: 'v', roles: ['viewer'] }] };
const schedule = { queue: 'reports', cron: '0 3 * * *', payload: 1 };

const inRow = (page: string, row: string, button: string) => async (ui: Dashboard) => {
  await ui.open(page);
  await ui.click(button, ui.row(row));
};

const onPage =
  (page: string, button: string, by: 'slug' | 'id' = 'slug'): Form['open'] =>
  async (ui, names) => {
    await ui.open(page, { id: names[by] });
    await ui.click(button);
  };

const forms: Form[] = [
  {
    name: 'issuer',
    api: 'admin',
    create: ['PUT', '/tenants/SLUG/issuers/corp', issuer],
    open: inRow('settings', 'corp', 'Edit'),
    fields: { Audience: 'mine' },
    change: ['PATCH', '/tenants/SLUG/issuers/corp', { active: false }],
    remove: ['DELETE', '/tenants/SLUG/issuers/corp'],
    read: '/tenants/SLUG/issuers/corp',
    saved: { audience: 'mine' },
    optional: [
      ['PUT', '/tenants/SLUG/issuers/corp', { ...issuer, jwks_url: 'https://id.test/old' }],
      ['JWKS URL'],
      /id.test\/old/,
    ],
  },
  {
    name: 'schedule',
    api: 'queues',
    create: ['PUT', '/schedules/nightly', schedule],
    open: inRow('schedules', 'nightly', 'Edit'),
    fields: { Cron: '0 4 * * *' },
    change: ['PUT', '/schedules/nightly', { ...schedule, payload: 2 }],
    unrelated: ['POST', '/schedules/nightly/pause'],
    remove: ['DELETE', '/schedules/nightly'],
    read: '/schedules/nightly',
    saved: { cron: '0 4 * * *', paused: true },
    optional: [
      ['PUT', '/schedules/nightly', { ...schedule, partition: 'old', timezone: 'Europe/Rome' }],
      ['Partition', 'Time zone'],
      /"old"|Rome/,
    ],
  },
  {
    name: 'queue options',
    api: 'queues',
    create: ['POST', '/configure', { queue: 'q' }],
    open: (ui) => ui.open('queues/detail', { queue: 'q', tab: 'options' }),
    fields: { 'Retry limit': '7' },
    review: 'Review changes',
    submit: 'Save options',
    change: ['POST', '/configure', { queue: 'q', options: { retryLimit: 9 } }],
    unrelated: ['POST', '/configure', { queue: 'q', options: { leaseTime: 17 } }],
    remove: ['DELETE', '/resources/queues/q'],
    read: '/resources/queues/q',
    saved: { options: { retryLimit: 7, leaseTime: 17 } },
  },
  {
    name: 'ephemeral queue',
    api: 'queues',
    create: ['POST', '/ephemeral/configure', { queue: 'live' }],
    open: inRow('ephemeral', 'live', 'Configure'),
    fields: { 'Maximum messages': '7' },
    change: ['POST', '/ephemeral/configure', { queue: 'live', options: { ttlSeconds: 9 } }],
    unrelated: ['POST', '/ephemeral/configure', { queue: 'live', options: { windowBuffer: { ms: 5 } } }],
    remove: ['DELETE', '/ephemeral/queue/live'],
    read: '/ephemeral/queues',
    saved: { queues: [{ options: { maxLength: 7, windowBuffer: { ms: 5 } } }] },
    optional: [
      ['POST', '/ephemeral/configure', { queue: 'live', options: { ttlSeconds: 77, leaseSeconds: 77, maxBytes: 77 } }],
      ['Time to live', 'Lease time', 'Maximum size'],
      /:77,|"ttlSeconds":[^0]|"leaseSeconds":(?!30)/,
    ],
  },
  {
    name: 'KV key',
    api: 'queues',
    create: ['PUT', '/kv/carts/ann', { value: 1, forever: true }],
    async open(ui) {
      await ui.open('kv', { namespace: 'carts' });
      await ui.click('Inspect', ui.row('ann'));
      await ui.click('Edit', ui.dialog);
    },
    fields: { Value: '{"b": 1, "a": 2}' },
    submit: 'Save key',
    change: ['PUT', '/kv/carts/ann', { value: 9, forever: true }],
    remove: ['DELETE', '/kv/carts/ann'],
    read: '/kv/carts/ann',
    saved: { value: { a: 2, b: 1 } },
  },
  {
    name: 'webhook',
    api: 'admin',
    create: ['POST', '/clusters/SLUG/webhooks', { url: 'https://hooks.test/a', active: false }],
    open: onPage('webhooks/detail', 'Edit', 'id'),
    fields: { URL: 'https://hooks.test/mine' },
    change: ['PATCH', '/clusters/SLUG/webhooks/ID', { events: ['key.expiring'] }],
    remove: ['DELETE', '/clusters/SLUG/webhooks/ID'],
    read: '/clusters/SLUG/webhooks/ID',
    saved: { url: 'https://hooks.test/mine', active: false },
    optional: [
      ['PATCH', '/clusters/SLUG/webhooks/ID', { thresholds: { lag_messages: 77 } }],
      ['Backlog'],
      /lag_messages/,
    ],
  },
  {
    name: 'key restriction',
    api: 'admin',
    create: ['POST', '/clusters/SLUG/keys', { name: 'shop', scopes: ['produce'], only: { produce: ['a'] } }],
    open: inRow('keys', 'shop', 'Restrict'),
    fields: { 'Push to': 'mine' },
    change: ['PATCH', '/clusters/SLUG/keys/ID', { only: { produce: ['b'] } }],
    unrelated: ['PATCH', '/clusters/SLUG/keys/ID', { limits: { max_req_per_sec: 5 } }],
    read: '/clusters/SLUG/keys/ID',
    saved: { only: { produce: ['mine'] }, limits: { max_req_per_sec: 5 } },
    optional: [
      ['PATCH', '/clusters/SLUG/keys/ID', { only: { produce: ['a'], kv: ['old'] } }],
      ['KV namespaces'],
      /"old"/,
    ],
  },
  {
    name: 'key limits',
    api: 'admin',
    create: ['POST', '/clusters/SLUG/keys', { name: 'shop', scopes: ['produce'] }],
    open: inRow('keys', 'shop', 'Limits'),
    fields: { 'Request rate': '7' },
    change: ['PATCH', '/clusters/SLUG/keys/ID', { limits: { max_req_per_sec: 5 } }],
    read: '/clusters/SLUG/keys/ID',
    saved: { limits: { max_req_per_sec: 7 } },
    optional: [['PATCH', '/clusters/SLUG/keys/ID', { limits: { max_msgs_per_sec: 77 } }], ['Message rate'], /:77/],
  },
  {
    name: 'roles',
    api: 'admin',
    create: ['POST', '/users', { email: 'bob@SLUG.test', tenant: 'SLUG', password }],
    open: async (ui, { slug }) => {
      await ui.open('people');
      await ui.manage(`bob@${slug}.test`, 'Roles');
    },
    fields: { viewer: false, producer: true },
    change: ['POST', '/clusters/SLUG/members', { email: 'bob@SLUG.test', role: 'consumer' }],
    remove: ['DELETE', '/clusters/SLUG/members/ID'],
    read: '/clusters/SLUG/members/ID',
    saved: { roles: ['producer'] },
  },
  {
    name: 'origins',
    api: 'admin',
    open: onPage('settings', 'Edit origins'),
    fields: { 'Allowed origins': 'https://mine.test' },
    change: ['PATCH', '/clusters/SLUG', { cors_origins: ['https://other.test'] }],
    read: '/clusters/SLUG',
    saved: { cors_origins: ['https://mine.test'] },
    optional: [['PATCH', '/clusters/SLUG', { cors_origins: ['https://old.test'] }], ['Allowed origins'], /https:/],
  },
  {
    name: 'tenant',
    api: 'admin',
    operator: true,
    open: onPage('admin/tenants/detail', 'Edit'),
    fields: { Name: 'Mine' },
    change: ['PATCH', '/tenants/SLUG', { external_id: 'SLUG' }],
    unrelated: ['PUT', '/tenants/SLUG/status', { status: 'grace' }],
    read: '/tenants/SLUG',
    saved: { name: 'Mine', status: 'grace' },
    optional: [
      ['PATCH', '/tenants/SLUG', { external_id: 'old-SLUG', max_clusters: 77 }],
      ['External ID', 'Cluster limit'],
      /old-|:77/,
    ],
  },
  {
    name: 'cell',
    api: 'admin',
    operator: true,
    create: ['POST', '/cells', { slug: 'SLUG', base_url: 'BROKER', class: 'dedicated', status: 'dead' }],
    open: onPage('admin/cells/detail', 'Edit'),
    fields: { Status: ['draining'] },
    change: ['PATCH', '/cells/SLUG', { region: 'eu' }],
    read: '/cells/SLUG',
    saved: { status: 'draining' },
    optional: [
      ['PATCH', '/cells/SLUG', { region: 'old', capacity_msgs_per_sec: 77, capacity_bytes: 77 }],
      ['Region', 'Capacity (messages/s)', 'Disk size'],
      /"old"|:77/,
    ],
  },
  {
    name: 'status',
    api: 'admin',
    operator: true,
    open: onPage('admin/clusters/detail', 'Change status'),
    fields: { Status: ['push_blocked'] },
    submit: 'Change status',
    change: ['PUT', '/clusters/SLUG/status', { status: 'suspended' }],
    unrelated: ['PATCH', '/clusters/SLUG', { spread: 5 }],
    read: '/clusters/SLUG',
    saved: { status: 'push_blocked', spread: 5 },
    optional: [['PUT', '/clusters/SLUG/status', { status: 'paused', reason: 'old' }], ['Reason'], /"old"/],
  },
];

/** Creates the form's resource, and fills the form in. */
async function prepare(form: Form, ui: Dashboard, tenant: Tenant, server: Server, setUp?: Request) {
  const names = { slug: tenant.slug, id: '' };
  const client: Client = form.api === 'admin' ? server.admin : tenant.api;
  const named = (text: string) =>
    text.replaceAll('SLUG', names.slug).replace('ID', names.id).replace('BROKER', server.broker_url);
  const send = <T>([method, path, body]: Request) =>
    client<T>(method, named(path), body && named(JSON.stringify(body)));
  if (form.create) names.id = (await send<{ id?: string }>(form.create)).id ?? '';
  if (form.name === 'roles') await send(['POST', '/clusters/SLUG/members', { email: 'bob@SLUG.test', role: 'viewer' }]);
  if (setUp) await send(setUp);
  await form.open(ui, names);
  await ui.fill(form.fields);
  if (form.review) await ui.click(form.review);
  await expect(ui.dialog).toBeVisible();
  const read = () => send(['GET', form.read]).catch((error: unknown) => /status \d+/.exec(String(error))?.[0]);
  return { send, read, submit: form.submit ?? 'Save' };
}

type Scenario = (form: Form, ui: Dashboard, at: Awaited<ReturnType<typeof prepare>>) => Promise<void>;

const scenarios: Record<string, Scenario> = {
  async 'keeps a change and a deletion that came after it was opened'(form, ui, { send, read, submit }) {
    // The first change comes between the form's own read and its write, so that only the server can notice it.
    let changed: unknown;
    await interceptSave(ui, { before: async () => (changed = await send(form.change).then(read)) });
    for (let attempt = 0; attempt < 2; attempt++) {
      await ui.click(submit);
      await ui.expectError('Someone else has changed this');
      expect(await read()).toEqual(changed);
    }
    if (!form.remove) return;
    const removed = await send(form.remove).then(read);
    await ui.click(submit);
    await ui.expectError('no longer exists');
    expect(await read()).toEqual(removed);
  },
  async 'saves beside an unrelated change, and after a lost response'(form, ui, { send, read, submit }) {
    if (form.unrelated) await send(form.unrelated);
    await interceptSave(ui, { lose: true });
    await ui.click(submit);
    await ui.expectError('did not respond');
    await ui.save(submit);
    expect(await read()).toMatchObject(form.saved);
  },
};

for (const form of forms) {
  for (const [title, run] of Object.entries(scenarios)) {
    if (form.operator)
      test(`the ${form.name} form ${title}`, async ({ operator, tenant, server }) =>
        run(form, operator, await prepare(form, operator, tenant, server)));
    else
      test(`the ${form.name} form ${title}`, async ({ ui, tenant, server }) =>
        run(form, ui, await prepare(form, ui, tenant, server)));
  }
}

for (const form of forms) {
  if (!form.optional) continue;
  const [set, labels, gone] = form.optional;
  async function empty(ui: Dashboard, tenant: Tenant, server: Server) {
    const { read, submit } = await prepare(form, ui, tenant, server, set);
    expect(JSON.stringify(await read())).toMatch(gone);
    await ui.save(submit, Object.fromEntries(labels.map((label) => [label, ''])));
    const stored = await read();
    expect(stored).toBeInstanceOf(Object);
    expect(JSON.stringify(stored)).not.toMatch(gone);
  }
  const title = `an emptied field of the ${form.name} form loses its value`;
  if (form.operator) test(title, ({ operator, tenant, server }) => empty(operator, tenant, server));
  else test(title, ({ ui, tenant, server }) => empty(ui, tenant, server));
}

test('a form that creates never replaces, and can be repeated after a lost response', async ({
  ui,
  tenant,
  server,
}) => {
  const timer = { op: 'schedule', queue: 'q', timerKey: 'taken', delayMs: 1e7, txn: 'theirs', payload: 'MQ==' };
  const issuers = `/tenants/${tenant.slug}/issuers`;
  const rows: [page: string, button: string, submit: string, name: string, Fields, Client, Request, read: string][] = [
    [
      'queues',
      'New queue',
      'Create queue',
      'Name',
      { Unordered: true },
      tenant.api,
      ['POST', '/configure', { queue: 'taken' }],
      '/resources/queues/taken',
    ],
    [
      'schedules',
      'New schedule',
      'Save',
      'Name',
      { Queue: 'mine', Cron: '0 4 * * *' },
      tenant.api,
      ['PUT', '/schedules/taken', schedule],
      '/schedules/taken',
    ],
    [
      'schedules',
      'New timer',
      'Schedule',
      'Key',
      { Queue: 'q', Delay: '1h' },
      tenant.api,
      ['POST', '/timers', { operations: [timer] }],
      '/timers/q/taken',
    ],
    [
      'ephemeral',
      'Declare queue',
      'Save',
      'Name',
      { 'Maximum messages': '7' },
      tenant.api,
      ['POST', '/ephemeral/configure', { queue: 'taken' }],
      '/ephemeral/queues',
    ],
    [
      'kv',
      'New key',
      'Save key',
      'Key',
      { Namespace: 'n', Value: '2', 'Expires in': 'never' },
      tenant.api,
      ['PUT', '/kv/n/taken', { value: 1, forever: true }],
      '/kv/n/taken',
    ],
    [
      'settings',
      'Add issuer',
      'Save',
      'Name',
      { 'Issuer URL': 'https://mine.test', Audience: 'mine' },
      server.admin,
      ['PUT', `${issuers}/taken`, issuer],
      `${issuers}/taken`,
    ],
  ];
  for (const [page, button, submit, name, fields, client, create, read] of rows) {
    await test.step(button, async () => {
      await ui.open(page);
      await ui.click(button);
      let theirs: unknown;
      await interceptSave(ui, {
        before: async () => (theirs = await client(...create).then(() => client('GET', read))),
      });
      await ui.submit(submit, { [name]: 'taken', ...fields });
      await ui.expectError('already exists');
      await expect(ui.field(name)).toBeFocused();
      expect(await client('GET', read)).toEqual(theirs);

      await interceptSave(ui, { lose: true });
      await ui.submit(submit, { [name]: 'free' });
      await ui.expectError('did not respond');
      await ui.save(submit);
    });
  }
});

test('a key whose response was lost is created once, and its secret is shown', async ({ ui }) => {
  await ui.open('keys');
  await ui.click('New key');
  await interceptSave(ui, { lose: true });
  await ui.submit('Create key', { Name: 'only-once' });
  await ui.expectError('did not respond');
  await ui.click('Create key');
  expect(await ui.take('Key')).toMatch(/^qk_/);
  await expect(ui.row('only-once')).toHaveCount(1);
});

test("the user's own save is no conflict for a form that opens before the page has reloaded", async ({ ui }) => {
  await ui.open('settings');
  await ui.click('Edit origins');
  // From the save until the second form is open, the page's reloads hang.
  let reloadsHang = false;
  await ui.page.route('**/api/console/settings', async (route, request) => {
    if (request.method() === 'GET' && reloadsHang) return;
    reloadsHang = request.method() === 'PATCH';
    await route.fallback();
  });
  const reload = ui.page.waitForRequest((r) => reloadsHang && r.method() === 'GET' && r.url().endsWith('/settings'));
  await ui.save('Save', { 'Allowed origins': 'https://one.test' });
  await reload;
  await ui.click('Edit origins');
  await expect(ui.field('Allowed origins')).toHaveValue('');
  reloadsHang = false;
  await ui.save('Save', { 'Allowed origins': 'https://two.test' });
  await ui.expectToast('Origins saved');
});

test('a new tenant is created with its cluster or not at all', async ({ operator: ui, tenant, server }) => {
  const slug = `new-${tenant.slug}`;
  await ui.open('admin/tenants');
  await ui.click('New tenant');
  await ui.fill({ Plan: ['no-limits'] });
  await ui.submit('Create tenant', { Slug: tenant.slug, Name: 'First', 'First cluster': slug });
  await expect(ui.field('Slug')).toHaveAttribute('aria-invalid', 'true');
  await ui.submit('Create tenant', { Slug: slug, 'First cluster': tenant.slug });
  await expect(ui.field('First cluster')).toHaveAttribute('aria-invalid', 'true');
  await expect(server.admin('GET', `/tenants/${slug}`)).rejects.toThrow('status 404');
  await ui.submit('Create tenant', { Name: 'Second', 'First cluster': '' });
  await ui.expectTitle(slug);
  expect(await server.admin('GET', `/tenants/${slug}`)).toMatchObject({ name: 'Second', clusters: 1 });
});

test('removing an admin lists their webhooks, and can disable them', async ({ ui, operator, tenant, server }) => {
  const hooks = `/clusters/${tenant.slug}/webhooks`;
  const events = ['key.expiring']; // which does not occur, so nothing is sent
  await server.admin('POST', hooks, { url: 'https://hooks.test/others', events });
  const data = { url: 'https://hooks.test/theirs', events };
  await expect(
    await ui.page.request.post('/api/console/webhooks', {
      data,
      headers: { Origin: server.gateway_url, 'X-Queen-Act-Cluster': tenant.slug },
    }),
  ).toBeOK();
  const email = `successor@${tenant.slug}.test`;
  await server.admin('POST', '/users', { email, tenant: tenant.slug, password });
  await server.admin('POST', `/tenants/${tenant.slug}/owners`, { email });
  await operator.open('admin/tenants/detail', { id: tenant.slug });
  await operator.click('Remove', operator.row(tenant.email));
  await expect(operator.row('hooks.test')).toHaveText([/theirs/]);
  await operator.save('Remove everywhere', { 'Disable 1 webhook now': true });
  expect(await server.admin('GET', hooks)).toMatchObject({ items: [{ active: true }, { active: false }] });
});
