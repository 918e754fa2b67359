import { readFileSync } from 'node:fs';
import { Dashboard } from './support/dashboard';
import { expect, password, startSession, Tenant, test } from './support/fixtures';
import { startIdentityProvider, startMailServer } from './support/providers';
import { client, freeAddress, setBillingClock, sql, withServer } from './support/server';

test('without prices, billing and sign-up are hidden @long', async ({ ui, operator }) => {
  await ui.open('usage');
  await ui.expectTitle('Plan and usage');
  await expect(ui.page.getByRole('link', { name: 'Billing' })).toHaveCount(0);
  await operator.open('admin/usage');
  await operator.expectTitle('Usage report');
  await expect(operator.page.getByRole('link', { name: 'Statements' })).toHaveCount(0);
  await ui.logOut();
  await expect(ui.main).toContainText('Forgot your password?');
  await expect(ui.page.getByRole('link', { name: 'Create an account' })).toHaveCount(0);
});

test('price a plan, sign up, switch plans and read the statement @long', async ({ browser }) => {
  const address = await freeAddress();
  const baseURL = `http://${address}`;
  const provider = await startIdentityProvider(baseURL, 'sso@example.test');
  const mail = await startMailServer();
  const settings = {
    QUEENGATE_LOGIN_PUBLIC_URL: baseURL,
    QUEENGATE_LOGIN_SIGNUP_PLANS: 'free,dev',
    QUEENGATE_LOGIN_SUPPORT_URL: 'mailto:help@example.test',
    QUEENGATE_GATEWAY_WIPE_SETTLE: '0s',
    QUEENGATE_OIDC_ISSUER: provider.issuer,
    QUEENGATE_OIDC_CLIENT_ID: 'queengate',
    QUEENGATE_OIDC_CLIENT_SECRET: 'secret',
    QUEENGATE_OIDC_NAME: 'Example ID',
    QUEENGATE_SMTP_ADDR: mail.address,
    QUEENGATE_SMTP_FROM: 'queengate@example.test',
    QUEENGATE_SMTP_TLS: 'off',
  };
  const ui = new Dashboard(await browser.newPage({ baseURL }));
  const operator = new Dashboard(await browser.newPage({ baseURL }));
  await withServer(
    settings,
    async (server) => {
      setBillingClock(server, '0'); // the start of the month, so that the fee is a whole one

      await startSession(operator, server, server.admin_email, server.admin_password);
      await operator.open('admin/plans/detail', { id: 'dev' });
      await operator.main.getByText('Price and self-service').click();
      const price = { Currency: 'eur', 'Included messages': '10', 'Price per million messages': '50000' };
      await operator.submit('Review changes', { ...price, 'Monthly fee': '19,90', 'Self-service': true });
      await operator.expectError('"19,90" is not an amount');
      await operator.submit('Review changes', { 'Monthly fee': '19.9' });
      await expect(operator.row('Monthly fee')).toContainText('19.9');
      await operator.save('Save plan');
      await expect(operator.field('Monthly fee')).toHaveValue('19.90');
      await server.admin('PATCH', '/plans/pro', {
        self_service: true,
        price: { currency: 'EUR', monthly_fee: '1200' },
      });

      await ui.open('login');
      await ui.follow('Create an account');
      await ui.submit('Send link', { Email: 'ada@example.test' });
      await expect.poll(() => mail.links).toHaveLength(1);
      await ui.page.goto(mail.links.pop() ?? '');
      await ui.field('Plan').selectOption('dev');
      await expect(ui.main).toContainText('19.90 EUR a month');
      await ui.expectAccessible();
      await ui.submit('Create account', { Organization: 'Acme', 'Time zone': ['UTC'], 'New password': password });
      await ui.expectTitle('Getting started');
      await ui.page.waitForURL(/cluster=/);
      const slug = new URL(ui.page.url()).searchParams.get('cluster') ?? '';

      // An operator sees what the cluster would pay before changing a price or a plan.
      const cost = (title: string) => operator.dialog.locator(`[data-label="${title}"]`);
      await operator.open('admin/plans/detail', { id: 'dev' });
      await operator.submit('Review changes', { 'Monthly fee': '1990' });
      await expect(operator.row(slug)).toContainText('1,990.00 EUR');
      await expect(operator.dialog).not.toContainText('No affected cluster');
      await operator.expectAccessible();
      await operator.click('Cancel');
      await operator.submit('Review changes', { 'Monthly fee': '' });
      await expect(operator.row(slug).locator('[data-label="Full month after"]')).toHaveText('0.00 EUR');
      await operator.click('Cancel');
      await operator.open('admin/clusters/detail', { id: slug });
      await operator.click('Change plan');
      await operator.dialog.getByRole('combobox').selectOption({ label: 'pro (1,200.00 EUR a month)' });
      await expect(cost('Full month now')).toHaveText('19.90 EUR');
      await expect(cost('Full month after')).toHaveText('1,200.00 EUR');
      await operator.click('Cancel');

      await operator.open('admin/tenants/detail', { id: slug });
      await operator.click('Edit');
      await operator.save('Save', { 'External ID': 'cus_1042' });
      const { api_key } = await server.admin<{ api_key: string }>('POST', '/bootstrap', { tenant_slug: slug });
      await new Tenant(slug, '', client(`${baseURL}/api/v1`, api_key)).push('orders', 70);
      await ui.go('Plan and usage', 'Billing');
      await expect(ui.stat('Cost so far')).toHaveText('3.00 EUR');
      await ui.expectAccessible();

      setBillingClock(server, '32 days');
      await operator.follow('Cost and statements');
      await expect(operator.row('cus_1042')).toContainText('22.90 EUR', { timeout: 90_000 });
      await ui.page.reload();
      await ui.row('22.90 EUR').getByRole('link').click();
      await expect(ui.row('Monthly fee').locator('[data-label=Amount]')).toHaveText('19.90 EUR');
      await ui.expectAccessible();
      const download = ui.page.waitForEvent('download');
      await ui.click('Export CSV');
      expect(readFileSync(await (await download).path(), 'utf8')).toContain(',70,10,50000.00,1000000,3.00,EUR');

      await ui.go('Plan and usage', 'Billing');
      await ui.click('Choose plan', ui.row('1,200.00 EUR'));
      await expect(ui.row('A full month')).toContainText('1,200.00 EUR');
      await ui.expectAccessible();
      await ui.save('Switch plan');
      await expect(ui.row('Current')).toContainText('Pro');
      await ui.click('Choose plan', ui.row('Developer'));
      await expect(ui.dialog).toContainText('For 24 hours after a change');
      await expect(ui.dialog.getByRole('button', { name: 'Switch plan' })).toBeDisabled();
      await ui.click('Cancel');

      // The statement stays readable while the tenant is suspended, and after its only cluster is gone.
      await server.admin('PUT', `/tenants/${slug}/status`, { status: 'suspended', reason: 'Unpaid.' });
      await ui.open('');
      await expect(
        ui.main.locator('.notice', { hasText: 'Unpaid.' }).getByRole('link', { name: 'Contact support' }).first(),
      ).toHaveAttribute('href', settings.QUEENGATE_LOGIN_SUPPORT_URL);
      await expect(ui.main.getByRole('link', { name: 'Billing' })).toBeVisible();
      await ui.follow('cost and statements');
      await expect(ui.row('Current')).toContainText('Pro');
      await expect(ui.row('22.90 EUR').getByRole('link')).toBeVisible();
      await expect(ui.stat('Cost so far')).toBeVisible();
      await expect(ui.main).not.toContainText('Could not load');
      await ui.expectAccessible();
      await server.admin('DELETE', `/clusters/${slug}`);
      const remaining = () => sql(server, `SELECT slug FROM queengate.clusters WHERE slug = '${slug}'`);
      await expect.poll(remaining, { timeout: 90_000 }).toBe('');
      await ui.open('');
      await ui.expectTitle('Organization');
      await ui.go('Billing');
      await ui.row('22.90 EUR').getByRole('link').click();
      await expect(ui.row('Monthly fee')).toContainText('19.90 EUR');

      await ui.logOut();
      await ui.follow('Continue with Example ID');
      await ui.submit('Create account', { Organization: 'Globex' });
      await ui.expectTitle('Getting started');
      await ui.go('Plan and usage', 'Billing'); // free has no price, but sign-up offers it
      await ui.click('Choose plan', ui.row('Developer'));
      await ui.save('Switch plan');
      await expect(ui.row('Current')).toContainText('Developer');
      expect([...ui.problems, ...operator.problems]).toEqual([]);
      await Promise.all([ui.page.close(), operator.page.close()]);
    },
    address,
  ).finally(() => {
    provider.stop();
    mail.stop();
  });
});
