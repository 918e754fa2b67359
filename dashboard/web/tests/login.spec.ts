import type { Invite } from '../src/api/accounts';
import { Dashboard } from './support/dashboard';
import { enrol, expect, password, startSession, test } from './support/fixtures';
import { startIdentityProvider, startMailServer } from './support/providers';
import { freeAddress, sql, withServer } from './support/server';

test('a deep link survives login and a revoked session @long', async ({ visitor: ui, operator, tenant }) => {
  await tenant.push('orders');
  await ui.open('queues/detail', { queue: 'orders' });
  await ui.logIn(tenant.email, 'not the password');
  await ui.expectError(/password/);
  await ui.expectAccessible();
  await ui.logIn(tenant.email, password);
  await expect(ui.stat('Waiting')).toHaveText('1');

  await operator.open('admin/users/detail', { id: tenant.email });
  await operator.act('End all sessions');
  await expect(ui.main).toContainText('Your session has ended');
  await ui.logIn(tenant.email, password);
  await ui.expectTitle('orders');
  await expect(ui.stat('Waiting')).toHaveText('1');
});

test('an expired session returns to the login form @long', ({ visitor: ui }) =>
  withServer({ QUEENGATE_LOGIN_SESSION_TTL: '2s' }, async (server) => {
    await ui.page.goto(server.dashboard_url);
    await ui.logIn(server.admin_email, server.admin_password);
    await expect(ui.main).toContainText('Your session has ended');
    await ui.page.close();
  }));

test('end sessions, change the password and log out @long', async ({ ui, server, tenant }) => {
  await startSession(ui, server, tenant.email, password);
  await startSession(ui, server, tenant.email, password);
  await ui.open('account');
  await ui.act('End session');
  await expect(ui.row('Password')).toHaveCount(2);
  await ui.act('End other sessions');
  await expect(ui.row('Password')).toHaveText([/This session/]);
  await ui.click('Change password');
  await ui.save('Change password', { 'Current password': password, 'New password': `new ${password}` });
  await ui.logOut();
  await ui.open('login', { next: '//elsewhere.test/' });
  await ui.logIn(tenant.email, `new ${password}`);
  await ui.expectTitle('Overview');
});

test('guessable passwords are refused, and logins are audited', async ({ visitor: ui, server, tenant }) => {
  const email = `new@${tenant.slug}.test`;
  const invite = await server.admin<Invite>('POST', `/clusters/${tenant.slug}/invites`, { email, role: 'admin' });
  await ui.page.goto(invite.link?.url ?? '');
  await ui.submit('Accept invitation', { 'New password': '123456789012' });
  await ui.expectError('New password is easy to guess');
  await ui.submit('Accept invitation', { 'New password': password });
  await ui.logOut();
  await ui.logIn(email, 'not the password');
  await ui.expectError(/password/);
  await ui.logIn(email, password);
  await ui.go('Access', 'Audit log');
  await expect(ui.row('Login failed')).toContainText('Wrong password · From 127.0.0.1');
  await expect(ui.row(`Login ${email}`).first()).toContainText('Password · From 127.0.0.1');

  await ui.open('account');
  await ui.click('Change password');
  await ui.submit('Change password', { 'Current password': password, 'New password': email });
  await ui.expectError('is based on the email address');
});

/** Turns TOTP on and returns fields for further uses. A code works once, so `code` holds the next period's. */
test('two-factor authentication @long', async ({ ui, operator, tenant, server }) => {
  await ui.open('account');
  const first = await enrol(ui);
  await ui.click('Turn off');
  await ui.save('Turn off', { 'Current password': password, ...first.code });
  const { recovery } = await enrol(ui);
  await ui.logOut();
  await ui.logIn(tenant.email, password);
  await ui.submit('Log in', first.recovery);
  await ui.expectError('wrong or was already used');
  await ui.submit('Log in', recovery);
  await ui.expectTitle('Overview');
  await ui.follow('your account page');
  await ui.expectUsableEverywhere();
  await expect(ui.main).toContainText('9 unused codes');
  await ui.click('New codes');
  await ui.submit('Create codes', { 'Current password': password });
  expect((await ui.take('Recovery codes')).split('\n')).toHaveLength(10);
  await expect(ui.main).toContainText('10 unused codes');
  await operator.open('admin/users/detail', { id: tenant.email });
  await operator.act('Reset two-factor');
  expect(await server.admin('GET', `/users/${tenant.email}`)).toMatchObject({ totp_enabled: false });
});

test('a confirmation replaces the session and lasts five minutes', async ({ ui, tenant: { slug, email }, server }) => {
  const next = `next@${slug}.test`;
  const own = `user_id = (SELECT id FROM queengate.users WHERE email = '${email}')`;
  await server.admin('POST', '/users', { email: next, tenant: slug, password });
  await ui.open('account');
  const { code, recovery } = await enrol(ui);
  await ui.open('people', { q: slug });
  await ui.manage(email, 'End ownership');
  await ui.submit('End ownership', { 'Current password': password, ...code });
  await ui.expectError('last owner');
  await expect(ui.field('Authentication code')).toHaveCount(0);
  await ui.click('Cancel');
  await ui.manage(next, 'Make owner');
  await ui.save('Make owner');

  await ui.page.reload();
  await ui.manage(next, 'End ownership');
  await ui.save('End ownership');
  await expect(ui.row(next)).not.toContainText('Owner');

  sql(server, `UPDATE queengate.sessions SET created_at = now() - interval '6 minutes' WHERE ${own}`);
  await ui.manage(next, 'Make owner');
  await ui.submit('Make owner');
  await ui.expectError('confirmation has expired');
  await ui.save('Make owner', { 'Current password': password, ...recovery });
  await expect(ui.row(next)).toContainText('Owner');

  await ui.go('Access', 'Audit log');
  await expect(ui.row(`Login ${email}`)).toHaveCount(3);
  await expect(ui.row('Login failed')).toHaveCount(0);
  await ui.logOut();
  expect(sql(server, `SELECT count(*) FROM queengate.sessions WHERE ${own}`).trim()).toBe('0');
});

test('a confirmation leaves other tabs and sessions working', async ({ ui, context, tenant, server }) => {
  await startSession(ui, server, tenant.email, password);
  const tab = new Dashboard(await context.newPage());
  await tenant.push('orders');
  await tab.open('queues');
  await expect(tab.row('orders')).toBeVisible();
  const cookie = (await context.cookies()).map((c) => `${c.name}=${c.value}`).join('; ');

  await server.admin('POST', `/clusters/${tenant.slug}/invites`, { email: 'guest@example.test', role: 'viewer' });
  await ui.open('people');
  await ui.click('Remove', ui.row('guest@'));
  await ui.save('Remove everywhere', { 'Current password': password });

  // A request that was in flight carries the old cookie.
  const response = await context.request.get('/auth/me', { headers: { cookie } });
  expect(response.status()).toBe(401);
  await tab.page.route('**/api/console/keys*', (route) => route.fulfill({ response }), { times: 1 });
  await tab.go('Access');
  await expect(tab.row('Rotate')).toBeVisible();
  await tenant.push('receipts');
  await tab.go('Queues');
  await expect(tab.row('receipts')).toBeVisible();
  await tab.open('account');
  await expect(tab.row('Password')).toHaveCount(2);
});

test('an owner requires a second factor, and a member enrols @long', async ({ ui, tenant: { slug }, server }) => {
  const email = `member@${slug}.test`;
  await server.admin('POST', '/users', { email, tenant: slug, password });
  await server.admin('POST', `/clusters/${slug}/members`, { email, role: 'viewer' });
  await ui.open('people');
  await ui.click('Require');
  await ui.follow('your own account');
  const { code } = await enrol(ui);
  await ui.go('Access', 'People');
  await ui.click('Require');
  await expect(ui.row(email)).toContainText('Never');
  await ui.expectUsableEverywhere();
  await ui.save('Require', { 'Current password': password, ...code });
  await expect(ui.main).toContainText('Those without it have no access');
  await ui.expectUsableEverywhere();
  await ui.logOut();

  await ui.open('limits');
  await ui.logIn(email, password);
  await ui.expectTitle('Set up two-factor authentication');
  await ui.expectUsableEverywhere();
  await enrol(ui);
  await ui.click('Open the dashboard');
  await ui.expectTitle('Plan and usage');
});

test('an operator enrols when the service requires a second factor @long', ({ visitor: ui }) =>
  withServer({}, async (server) => {
    const email = 'staff@example.test';
    await server.admin('POST', '/users', { email, is_operator: true, password });
    await server.admin('PUT', '/two-factor', { required: true });
    await ui.page.goto(`${server.gateway_url}/dashboard/admin/users`);
    await ui.logIn(email, password);
    await expect(ui.main).toContainText('This service requires a second factor');
    await enrol(ui);
    await ui.click('Open the dashboard');
    await ui.act('Make optional');
    await ui.click('Require');
    await expect(ui.row(server.admin_email)).toBeVisible();
    await ui.expectUsableEverywhere();
    await ui.save('Require');
    await expect(ui.main).toContainText('Required of every operator');
    await ui.expectUsableEverywhere();
    await ui.page.close();
  }));

test('single sign-on and mailed links @long', async ({ visitor: ui }) => {
  const email = 'sso@example.test';
  const address = await freeAddress();
  const provider = await startIdentityProvider(`http://${address}`, email);
  const mail = await startMailServer();
  const settings = {
    QUEENGATE_LOGIN_PUBLIC_URL: `http://${address}`,
    QUEENGATE_OIDC_ISSUER: provider.issuer,
    QUEENGATE_OIDC_CLIENT_ID: 'queengate',
    QUEENGATE_OIDC_CLIENT_SECRET: 'secret',
    QUEENGATE_OIDC_NAME: 'Example ID',
    QUEENGATE_SMTP_ADDR: mail.address,
    QUEENGATE_SMTP_FROM: 'queengate@example.test',
    QUEENGATE_SMTP_TLS: 'off',
  };
  async function openMailedLink() {
    await expect.poll(() => mail.links).toHaveLength(1);
    await ui.page.goto(mail.links.pop() ?? '');
  }
  await withServer(
    settings,
    async (server) => {
      await ui.page.goto(server.dashboard_url);
      await ui.follow('Continue with Example ID');
      await ui.expectError('You have no account here');

      await ui.follow('Forgot your password?');
      await ui.submit('Send link', { Email: server.admin_email });
      await openMailedLink();
      await ui.submit('Set password', { 'New password': password });
      await ui.logIn(server.admin_email, password);
      await ui.go('Access', 'People');
      await ui.click('Invite member');
      await ui.save('Invite', { Email: email });
      await ui.logOut();

      await openMailedLink();
      await ui.click('Continue with Example ID');
      await expect(ui.page.getByTitle('Your account')).toHaveText(email);

      // An account that also has a password and TOTP is asked for its code after single sign-on.
      await server.admin('POST', `/users/${email}/reset`);
      await openMailedLink();
      await ui.submit('Set password', { 'New password': password });
      await ui.logIn(email, password);
      await ui.page.getByTitle('Your account').click();
      const { code } = await enrol(ui);
      await ui.logOut();
      await ui.page.goto(`${server.gateway_url}/dashboard/limits`);
      await ui.follow('Continue with Example ID');
      await ui.submit('Log in', code);
      await ui.expectTitle('Plan and usage');
      await ui.page.close();
    },
    address,
  ).finally(() => {
    provider.stop();
    mail.stop();
  });
});

test('an existing account accepts an invitation with its current password @long', async ({
  visitor: ui,
  server,
  tenant,
}) => {
  const email = `twice@${tenant.slug}.test`;
  const { link } = await server.admin<{ link: { url: string } }>('POST', `/clusters/${tenant.slug}/invites`, {
    email,
    role: 'viewer',
  });
  await server.admin('POST', '/users', { email, password, tenant: tenant.slug });
  await ui.page.goto(link.url);
  await ui.submit('Accept invitation', { 'Current password': password });
  await ui.expectTitle('Getting started');
});

test('an address in any alphabet logs in, and is told when single sign-on removes TOTP @long', async ({
  visitor: ui,
}) => {
  const email = 'zoë@bücher.test';
  const address = await freeAddress();
  const provider = await startIdentityProvider(`http://${address}`, email);
  const settings = {
    QUEENGATE_LOGIN_PUBLIC_URL: `http://${address}`,
    QUEENGATE_OIDC_ISSUER: provider.issuer,
    QUEENGATE_OIDC_CLIENT_ID: 'queengate',
    QUEENGATE_OIDC_CLIENT_SECRET: 'secret',
  };
  await withServer(
    settings,
    async (server) => {
      await server.admin('POST', '/bootstrap', { tenant_slug: 'acme', admin_email: 'admin@acme.test', password });
      await ui.page.goto(server.dashboard_url);
      await ui.logIn('admin@acme.test', password);
      await ui.go('Access', 'People');
      await ui.click('Invite member');
      await ui.submit('Invite', { Email: `Zoë <${email}>` });
      await ui.expectError('Email must be an email address');
      await ui.submit('Invite', { Email: 'zoë@bücher_test' });
      await ui.expectError('after the @');
      await ui.submit('Invite', { Email: ' Zoë@Bücher.test ' });
      const link = await ui.field('Link').innerText();
      await ui.page.goto(link);
      await ui.submit('Accept invitation', { 'New password': password });
      await ui.logOut();

      await ui.logIn(email.toUpperCase(), password);
      await ui.page.getByTitle('Your account').click();
      await enrol(ui);
      await ui.logOut();
      await ui.follow('Continue with single sign-on');
      await expect(ui.main).toContainText('turned off two-factor authentication');
      await ui.click('Dismiss');
      await expect(ui.main).not.toContainText('turned off two-factor authentication');
      await ui.page.close();
    },
    address,
  ).finally(() => provider.stop());
});
