import { Dashboard } from './support/dashboard';
import { enrol, expect, password, startSession, test } from './support/fixtures';
import { startIdentityProvider, startMailServer } from './support/providers';
import { freeAddress, sql, withServer } from './support/server';

const owner = 'ada@acme.test';

test('an owner loses a cluster and a device while single sign-on is required', async ({ visitor: ui, browser }) => {
  const [address, mail] = await Promise.all([freeAddress(), startMailServer()]);
  const settings = {
    QUEENGATE_LOGIN_PUBLIC_URL: `http://${address}`,
    QUEENGATE_GATEWAY_ISSUER_NETWORKS: '127.0.0.1/32',
    QUEENGATE_GATEWAY_WIPE_SETTLE: '0s',
    QUEENGATE_SMTP_ADDR: mail.address,
    QUEENGATE_SMTP_FROM: 'queues@example.test',
    QUEENGATE_SMTP_TLS: 'off',
  };
  await withServer(
    settings,
    async (server) => {
      await server.admin('POST', '/bootstrap', { tenant_slug: 'acme', plan: 'free', admin_email: owner, password });
      await ui.page.goto(server.dashboard_url);
      await ui.logIn(owner, password);

      await test.step('a plan without single sign-on offers no form', async () => {
        await ui.go('Access', 'People');
        await expect(ui.main).toContainText('needs a plan that includes single sign-on');
        await expect(ui.main.getByRole('button', { name: 'Set up' })).toHaveCount(0);
      });

      await test.step('an invitation names its sender, and a dead reset link offers another', async () => {
        await ui.click('Invite member');
        await ui.save('Invite', { Email: 'bob@acme.test' });
        await expect.poll(() => mail.links).toHaveLength(1);
        const bob = new Dashboard(await browser.newPage());
        await bob.page.goto(mail.links.pop() ?? '');
        await expect(bob.main).toContainText(`is invited to acme by ${owner}`);
        await bob.page.goto(`${server.gateway_url}/dashboard/reset#used`);
        await bob.follow('Send me a new link');
        await bob.expectTitle('Reset your password');
        await bob.page.close();
      });

      await server.admin('PUT', '/clusters/acme/plan', { plan: 'pro' });
      await server.admin('POST', '/clusters', { tenant: 'acme', slug: 'acme-lobby', cell: 'local' });
      const { redirect_uri } = await server.admin<{ redirect_uri: string }>('GET', '/tenants/acme/sso');
      const provider = await startIdentityProvider(server.gateway_url, owner, new URL(redirect_uri).pathname);
      await server
        .admin('PUT', '/tenants/acme/sso', {
          issuer: provider.issuer,
          client_id: 'queengate',
          client_secret: 'secret',
          join: { cluster: 'acme-lobby', role: 'viewer' },
        })
        .finally(provider.stop);

      await test.step('deleting the cluster for newcomers is announced, and stays in the audit log', async () => {
        await ui.go('Organization');
        await ui.click('Delete', ui.row('acme-lobby'));
        await expect(ui.dialog).toContainText('Single sign-on invites newcomers to this cluster');
        await ui.save('Delete cluster', { 'Type “acme-lobby” to confirm': 'acme-lobby', 'Current password': password });
        await server.admin('DELETE', '/clusters/acme-lobby');
        await expect(() => expect(server.admin('GET', '/clusters/acme-lobby')).rejects.toThrow('404')).toPass();
        await ui.go('Access', 'People');
        await expect(ui.main).toContainText('The cluster for newcomers was deleted');
        await ui.go('Access', 'Audit log');
        await ui.fill({ Actor: 'ADA@' });
        await expect(ui.row('Cluster created')).toHaveCount(0);
        await expect(ui.row('Cluster deletion scheduled')).toHaveText([/Deleted cluster acme-lobby.*ada@acme.test/]);
      });

      await test.step('the advice after a recovery login works', async () => {
        await ui.page.getByTitle('Your account').click();
        const { recovery } = await enrol(ui);
        sql(server, 'UPDATE queengate.sso_providers SET required = true');
        await ui.expireConfirmation();
        await ui.logOut();
        await ui.logIn(owner, password);
        await ui.submit('Log in', recovery);
        await expect(ui.main).toContainText('first select Allow passwords');
        await ui.follow('your account page');
        await ui.click('Turn off');
        await expect(ui.dialog).toContainText('You are the only owner who can log in if single sign-on fails');
        await ui.follow('People');
        await ui.act('Allow passwords');
        await ui.follow('your account page');
        await expect(ui.main).toContainText('9 unused codes');
        await ui.click('Turn off');
        await ui.save('Turn off', { 'Current password': password });
        await enrol(ui);
      });
      await ui.page.close();
    },
    address,
  ).finally(mail.stop);
});

test('the audit log names a webhook by its host, also after its deletion', async ({ ui, tenant, server }) => {
  const url = `/clusters/${tenant.slug}/webhooks`;
  const { id } = await server.admin<{ id: string }>('POST', url, { url: 'https://one.invalid/hunter2', active: false });
  await server.admin('PATCH', `${url}/${id}`, { url: 'https://two.invalid/hunter2' });
  await server.admin('DELETE', `${url}/${id}`);
  await ui.open('audit', { q: 'webhook' });
  await expect(ui.row('Webhook')).toHaveText([
    /Webhook deleted two.invalid/,
    /Webhook updated two.invalid.*URL changed: one.invalid → two.invalid/,
    /Webhook created one.invalid/,
  ]);
  await expect(ui.main).not.toContainText('hunter2');
});

test('an admin of only some clusters sees no error', async ({ visitor: ui, tenant: { slug }, server }) => {
  const email = `partial@${slug}.test`;
  await server.admin('POST', '/clusters', { tenant: slug, slug: `${slug}-other`, cell: 'local' });
  await server.admin('POST', '/users', { email, tenant: slug, password });
  await server.admin('POST', `/clusters/${slug}/members`, { email, role: 'admin' });
  await startSession(ui, server, email, password);
  for (const page of ['', 'usage', 'keys', 'people', 'audit', 'notifications', 'settings']) {
    await ui.open(page);
    await expect(ui.main.getByRole('heading', { level: 1 })).toBeVisible();
    await expect(ui.main.getByRole('progressbar')).toHaveCount(0);
    await expect(ui.main.getByRole('alert'), page).toHaveCount(0);
  }
  await expect(ui.main).toContainText('only an admin of every cluster can manage them');
});

test('a cluster that is being deleted is not called suspended', async ({ ui, tenant, server }) => {
  await server.admin('DELETE', `/clusters/${tenant.slug}`);
  await ui.open('queues');
  await ui.expectError('The cluster is being deleted');
  await expect(ui.main).not.toContainText(/suspended|reactivate/);
});
