import type { Browser } from '@playwright/test';
import { Dashboard } from './support/dashboard';
import { enrol, expect, password, test } from './support/fixtures';
import { withKeycloak } from './support/keycloak';
import { startIdentityProvider, startMailServer } from './support/providers';
import { freeAddress, sql, withServer, type Server } from './support/server';

const owner = 'ada@acme.test';

/** Runs a server with the tenant acme, whose owner has opened the dialog for the provider. */
async function withAcme(ui: Dashboard, settings: Record<string, string>, use: (server: Server) => Promise<void>) {
  const address = await freeAddress();
  await withServer(
    { ...settings, QUEENGATE_LOGIN_PUBLIC_URL: `http://${address}`, QUEENGATE_GATEWAY_ISSUER_NETWORKS: '127.0.0.1/32' },
    async (server) => {
      await server.admin('POST', '/bootstrap', { tenant_slug: 'acme', plan: 'pro', admin_email: owner, password });
      await ui.page.goto(server.dashboard_url);
      await ui.logIn(owner, password);
      await ui.go('Access', 'People');
      await ui.click('Set up');
      await use(server);
      await ui.page.close();
    },
    address,
  );
}

async function newVisitor(browser: Browser, url: string) {
  const ui = new Dashboard(await browser.newPage());
  await ui.page.goto(url);
  return ui;
}

const useProvider = 'Use your organization’s single sign-on';

test('a save keeps the required claims that were not edited', ({ visitor: ui }) =>
  withAcme(ui, {}, async (server) => {
    const { issuer, stop } = await startIdentityProvider(server.gateway_url, owner);
    try {
      const required_claims = { 'ou=team': 'queues ' };
      await server.admin('PUT', '/tenants/acme/sso', { issuer, client_id: 'a', client_secret: 'b', required_claims });
      await ui.page.reload();
      await ui.click('Edit provider');
      await ui.save('Save', { 'Cluster for newcomers': 'acme', 'Current password': password });
      expect(await server.admin('GET', '/tenants/acme/sso')).toMatchObject({ required_claims });
    } finally {
      stop();
    }
  }));

test('an owner sets up a provider, links it and logs in by the organization’s name', ({ visitor: ui }) =>
  withAcme(ui, {}, async (server) => {
    const { pathname } = new URL(await ui.field('Redirect URI').innerText());
    const provider = await startIdentityProvider(server.gateway_url, owner, pathname);
    try {
      const fields = { 'Client ID': 'queengate', 'Client secret': 'secret', 'Current password': password };
      await ui.submit('Save', { ...fields, Issuer: `${provider.issuer}/` });
      await ui.expectError('Issuer is not usable');
      await ui.expectAccessible();
      await ui.submit('Save', { Issuer: provider.issuer, 'Required claims': 'email' });
      await ui.expectError('name=value');
      await ui.save('Save', { 'Required claims': `email = ${owner}\ngroups=queues` });
      await expect(ui.main).toContainText(`email=${owner}`);
      await ui.expectUsableEverywhere();
      await ui.logOut();

      await ui.click(useProvider);
      await ui.submit('Log in with single sign-on', { Organization: 'acne' });
      await ui.expectError('Check the name');
      await ui.submit('Log in with single sign-on', { Organization: 'Acme' });
      await expect(ui.main).toContainText('Ask an admin for an invitation or a reset link');
      await ui.expectUsableEverywhere();
      await ui.logIn(owner, password);
      await ui.page.getByTitle('Your account').click();
      await ui.click('Link');
      await ui.click('Continue');
      await expect(ui.main).toContainText('Your account is linked');
      await ui.logOut();

      await ui.page.goto(`${server.gateway_url}/dashboard/people`);
      await ui.click('Log in with single sign-on');
      await expect(ui.row(owner)).toContainText('SSO');
      await ui.click('Remove provider');
      await ui.expectSummary({ Organization: 'acme', Affects: '1 member with a link' });
      await ui.follow('Log in again with single sign-on');
      await expect(ui.dialog).toHaveCount(0);
      await ui.act('Remove provider');
      await ui.expectTitle('Log in');
    } finally {
      provider.stop();
    }
  }));

async function logInAtKeycloak({ page }: Dashboard, username: string) {
  await page.locator('#username').fill(username);
  await page.locator('#password').fill('keycloak password');
  await page.locator('#kc-login').click();
}

test('an organization requires Keycloak, loses an employee and survives a wrong secret @long', async ({
  visitor: ui,
  browser,
}) => {
  test.slow();
  const mail = await startMailServer();
  const smtp = {
    QUEENGATE_SMTP_ADDR: mail.address,
    QUEENGATE_SMTP_FROM: 'queues@example.test',
    QUEENGATE_SMTP_TLS: 'off',
  };
  async function mailedLink() {
    await expect.poll(() => mail.links).toHaveLength(1);
    return mail.links.pop() ?? '';
  }
  await withKeycloak((issuer, realm) =>
    withAcme(ui, smtp, async (server) => {
      for (const username of ['ada', 'bob', 'cleo'])
        await realm('POST', '/users', {
          username,
          email: `${username}@acme.test`,
          firstName: username,
          lastName: 'Example',
          enabled: true,
          credentials: [{ type: 'password', value: 'keycloak password' }],
        });
      await server.admin('POST', '/users', { email: 'cleo@acme.test', tenant: 'acme', password });
      await server.admin('POST', '/clusters/acme/members', { email: 'cleo@acme.test', role: 'viewer' });

      // Set it up, and link.
      const redirectUris = [await ui.field('Redirect URI').innerText()];
      await realm('POST', '/clients', { id: 'q', clientId: 'queengate', secret: 'first', redirectUris });
      await ui.save('Save', {
        Issuer: issuer,
        'Client ID': 'queengate',
        'Client secret': 'first',
        'Current password': password,
      });
      const loginURL = await ui.field('Login URL').innerText();
      await ui.page.getByTitle('Your account').click();
      const { code, recovery } = await enrol(ui);
      await ui.click('Link');
      await ui.click('Continue');
      await logInAtKeycloak(ui, 'ada');
      await ui.submit('Log in', code);
      await expect(ui.main).toContainText('Your account is linked');

      // Invite an employee.
      await ui.go('Access', 'People');
      await ui.click('Invite member');
      await ui.save('Invite', { Email: 'bob@acme.test' });
      const bob = await newVisitor(browser, await mailedLink());
      await bob.click(useProvider);
      await logInAtKeycloak(bob, 'bob');
      await expect(bob.page.getByTitle('Your account')).toHaveText('bob@acme.test');

      // Require it. A member who has not linked is led there.
      await ui.click('Require single sign-on');
      await expect(ui.row('@')).toHaveText([/cleo@acme.test/]);
      await ui.expectAccessible();
      await ui.save('Require');
      const cleo = await newVisitor(browser, server.dashboard_url);
      await cleo.logIn('cleo@acme.test', password);
      await cleo.expectError('requires its own single sign-on');
      await cleo.follow('Log in with single sign-on');
      await logInAtKeycloak(cleo, 'cleo');
      await expect(cleo.main).toContainText('a link is on its way');
      await cleo.page.goto(await mailedLink());
      await expect(cleo.main).not.toContainText('New password');
      await cleo.click(useProvider);
      await cleo.page.locator('#password').fill('keycloak password');
      await cleo.page.locator('#kc-login').click();
      await expect(cleo.page.getByTitle('Your account')).toHaveText('cleo@acme.test');

      // Remove the employee at the provider. Twelve hours later, he cannot return.
      const [user] = await realm<{ id: string }[]>('GET', '/users?username=bob');
      await realm('DELETE', `/users/${user?.id}`);
      sql(
        server,
        `UPDATE queengate.sessions SET expires_at = expires_at - interval '12 hours'
          WHERE user_id = (SELECT id FROM queengate.users WHERE email = 'bob@acme.test')`,
      );
      await bob.page.reload();
      await bob.expectTitle('Log in');
      await bob.page.goto(loginURL);
      await logInAtKeycloak(bob, 'bob');
      await expect(bob.page.getByText('Invalid username or password')).toBeVisible();
      await ui.click('Remove', ui.row('bob@acme.test'));
      await ui.save('Remove everywhere');

      // The secret is replaced at the provider. The owner's password and a code still work.
      const { value: secret } = await realm<{ value: string }>('POST', '/clients/q/client-secret');
      await cleo.page.goto(loginURL);
      await cleo.expectError('tell an owner');
      await ui.logOut();
      await ui.page.goto(loginURL);
      await ui.logIn(owner, password);
      await ui.submit('Log in', recovery);
      await ui.go('Access', 'People');
      await expect(ui.main).toContainText(/cannot redeem the code: (invalid|unauthorized)_client/);
      await ui.click('Edit provider');
      await ui.save('Save', { 'Client secret': secret });
      await cleo.page.goto(loginURL);
      await expect(cleo.page.getByTitle('Your account')).toHaveText('cleo@acme.test');

      for (const { page, problems } of [bob, cleo]) {
        await page.close();
        expect(problems).toEqual([]);
      }
    }),
  ).finally(mail.stop);
});
