import { Dashboard } from './support/dashboard';
import { expect, password, Tenant, test } from './support/fixtures';
import { startBillingSystem, startMailServer, type Mail } from './support/providers';
import { client, freeAddress, setBillingClock, sql, withServer, type Client } from './support/server';

const [founder, colleague] = ['ada@example.test', 'bob@example.test'];
const linkIn = ({ body }: Mail) => /http:\S+/.exec(body)?.[0] ?? '';

test('a customer signs up, grows, is warned, pays and leaves without the operator', async ({ browser }) => {
  const address = await freeAddress();
  const baseURL = `http://${address}`;
  const smtp = await startMailServer();
  let billingKey: Client;
  const billing = await startBillingSystem(() => billingKey);
  const settings = {
    QUEENGATE_LOGIN_PUBLIC_URL: baseURL,
    QUEENGATE_LOGIN_SIGNUP_PLANS: 'free,pro',
    QUEENGATE_LOGIN_PAYMENT_URL: `${billing.url}/start`,
    QUEENGATE_LOGIN_SUPPORT_URL: 'mailto:help@example.test',
    QUEENGATE_LOGIN_TERMS_URL: 'https://example.test/terms',
    QUEENGATE_SMTP_ADDR: smtp.address,
    QUEENGATE_SMTP_FROM: 'queengate@example.test',
    QUEENGATE_SMTP_TLS: 'off',
    QUEENGATE_WEBHOOKS_CHECK_INTERVAL: '500ms',
    QUEENGATE_WEBHOOKS_OPERATOR_NETWORKS: '127.0.0.1/32',
  };
  const ada = new Dashboard(await browser.newPage({ baseURL, timezoneId: 'UTC' }));
  const bob = new Dashboard(await browser.newPage({ baseURL, timezoneId: 'Asia/Calcutta' }));

  /** Waits for an email, and takes it out of the inbox. */
  async function receive(to: string, text: string) {
    const find = () => smtp.mails.findIndex((m) => m.to === to && m.body.includes(text));
    await expect.poll(find, { message: `an email to ${to} with "${text}"`, timeout: 90_000 }).not.toBe(-1);
    return smtp.mails.splice(find(), 1)[0] as Mail;
  }

  async function openSignUp(ui: Dashboard, email: string) {
    await ui.submit('Send link', { Email: email });
    await ui.page.goto(linkIn(await receive(email, 'create your Queengate account')));
  }

  async function pay(ui: Dashboard) {
    await expect(ui.main).toContainText('Pay for');
    await ui.click('Save card');
  }

  await withServer(
    settings,
    async (server) => {
      // This is all that the operator does. Later, the test only moves clocks forward.
      setBillingClock(server, '0');
      await server.admin('PATCH', '/plans/pro', { price: { currency: 'EUR', monthly_fee: '499' } });
      await server.admin('POST', '/webhooks', { url: `${billing.url}/events` });
      const { key } = await server.admin<{ key: string }>('POST', '/operator-keys', {
        name: 'billing',
        scopes: ['tenants'],
      });
      billingKey = client(`${baseURL}/api/admin/v1`, key);

      const slug = await test.step('sign up', async () => {
        await ada.page.goto(baseURL);
        await ada.follow('Create an account');
        await openSignUp(ada, founder);
        await expect(ada.page.getByRole('link', { name: 'terms of service' })).toHaveAttribute(
          'href',
          settings.QUEENGATE_LOGIN_TERMS_URL,
        );
        await ada.expectUsableEverywhere();
        await ada.submit('Create account', { Organization: 'Acme', 'New password': password });
        await ada.page.waitForURL(/cluster=/);
        return new URL(ada.page.url()).searchParams.get('cluster') ?? '';
      });
      const staging = `${slug}-staging`;

      await test.step('invite a colleague', async () => {
        await ada.go('Access', 'People');
        await ada.click('Invite member');
        await ada.save('Invite', { Email: colleague, Role: ['admin'] });
        await bob.page.goto(linkIn(await receive(colleague, 'join the cluster')));
        await bob.submit('Accept invitation', { 'New password': password });
        await bob.expectTitle('Getting started');
        await expect(bob.sidebar.getByRole('link', { name: 'Organization' })).toHaveCount(0);
        await bob.open('organization');
        await expect(bob.main).toContainText('Only an owner of the organization can open it');
      });

      const app = await test.step('add staging', async () => {
        await ada.go('Organization');
        await ada.click('New cluster');
        await expect(ada.dialog).toContainText(new RegExp(`${colleague} will not be admin.*no access to billing`));
        await ada.expectUsableEverywhere();
        await ada.save('Create cluster', { Name: 'staging' });
        await ada.page.waitForURL(new RegExp(`start\\?cluster=${staging}`));
        await ada.click('New key');
        await ada.submit('Create key', { Name: 'app' });
        const secret = /qk_[\w-]+/.exec(await ada.take('Command'))?.[0];
        return new Tenant(staging, founder, client(`${baseURL}/api/v1`, secret));
      });

      await test.step('follow the email about a failing job', async () => {
        await app.api('POST', '/push', { items: [{ queue: 'receipts', payload: { card: 'secret-4242' } }] });
        const { messages } = await app.api<{ messages: object[] }>('GET', '/pop/queue/receipts?wait=true');
        const { transactionId, partitionId, leaseId } = messages[0] as Record<string, string>;
        await app.api('POST', '/ack', {
          transactionId,
          partitionId,
          leaseId,
          status: 'failed',
          error: 'the printer is on fire',
        });
        const mail = await receive(founder, 'receipts');
        expect(mail.subject).toBe(`${staging} needs attention`);
        expect(mail.body).not.toContain('secret-4242');
        await ada.page.goto(linkIn(mail));
        await expect(ada.row('the printer is on fire')).toBeVisible();
      });

      await test.step('upgrade through the payment page', async () => {
        await ada.open('billing', { cluster: slug });
        await ada.click('Choose plan', ada.row('499.00 EUR'));
        await expect(ada.dialog).toContainText('needs your payment details');
        await ada.expectUsableEverywhere();
        await ada.click('Continue to payment');
        await pay(ada);
        await ada.save('Switch plan');
        await expect(ada.row('Current')).toContainText('Pro');
        await expect
          .poll(() => billing.events.find((e) => e.type === 'cluster.plan_changed')?.data)
          .toMatchObject({ cluster: slug, plan: 'pro', external_id: 'cus_1042' });
      });

      await test.step('give the colleague the billing role', async () => {
        await ada.go('Access', 'People');
        await ada.manage(colleague, 'Give billing access');
        await ada.save('Give billing access', { 'Current password': password });
        await expect(ada.row(colleague)).toContainText('Billing');
        await ada.expectUsableEverywhere();
        await ada.act('Stop using the billing role');
        await expect(ada.row(colleague)).not.toContainText('Billing');
        await ada.act('Use a billing role');
        await ada.manage(colleague, 'Give billing access');
        await ada.save('Give billing access');
        await bob.open('billing');
        await expect(bob.row('Current')).toContainText('Pro');
      });

      await test.step('read the statement', async () => {
        setBillingClock(server, '32 days');
        const mail = await receive(founder, 'with a total of 499.00 EUR');
        await receive(colleague, 'with a total of 499.00 EUR');
        await ada.page.goto(/http:\S+billing\/detail\S+/.exec(mail.body)?.[0] ?? '');
        await expect(ada.row('Monthly fee')).toContainText('499.00 EUR');
      });

      await test.step('delete staging, and undo that', async () => {
        await ada.go('Organization');
        await ada.expireConfirmation();
        await ada.click('Delete', ada.row(staging));
        await expect(ada.field('Export commands')).toContainText(`--cluster ${staging}`);
        await expect(ada.dialog).toContainText(/counts towards your limit.*the SDKs, the HTTP API or queenctl/);
        await expect(ada.dialog).not.toContainText('chargeable');
        await ada.expectUsableEverywhere();
        await ada.submit('Delete cluster', { [`Type “${staging}” to confirm`]: staging, 'Current password': 'wrong' });
        await ada.expectError('That password is wrong');
        await ada.save('Delete cluster', { 'Current password': password });
        await expect(app.push('receipts')).rejects.toThrow('export_only');
        await expect(ada.row(staging)).toContainText('Deletion scheduled');
        await ada.expectUsableEverywhere();
        await ada.act('Undo deletion');
        await app.push('receipts');
      });

      await test.step('leave', async () => {
        await ada.expireConfirmation();
        await ada.click('Close account');
        await expect(ada.dialog).toContainText('undo this for 7 days');
        await expect(ada.dialog).toContainText('earlier usage can become chargeable');
        await ada.save('Close account', { [`Type “${slug}” to confirm`]: slug, 'Current password': password });
        await expect(ada.main).toContainText('You can reopen it until');
        await ada.expectUsableEverywhere();
        const mail = await receive(colleague, 'The account has been closed');
        expect(mail.subject).toContain(`${slug}: The account has been closed`);
        expect((await receive(colleague, `The account of ${slug} was closed`)).body).toContain(`By: ${founder}`);
        await expect
          .poll(() => billing.events.filter((e) => e.type === 'cluster.status_changed').map((e) => e.data))
          .toContainEqual(expect.objectContaining({ cluster: slug, cause: 'tenant_deletion_scheduled' }));
      });

      await test.step('the colleague starts over on the priced plan', async () => {
        // Chromium calls his time zone Calcutta, a name that newer zone data has dropped.
        sql(
          server,
          `CREATE OR REPLACE FUNCTION queengate.time_zones() RETURNS SETOF text LANGUAGE sql AS $$ VALUES ('UTC'), ('Asia/Kolkata') $$`,
        );
        await bob.open('account');
        await expect(bob.main).toContainText('An owner can undo this');
        await bob.click('Leave organization');
        await bob.confirm('Leave organization', slug);
        await expect(bob.main).toContainText('You are not a member of any cluster');
        await expect(bob.main).not.toContainText('An owner can undo this');
        await bob.open('signup');
        await openSignUp(bob, colleague);
        await expect(bob.field('Time zone')).toHaveValue('Asia/Kolkata');
        await bob.field('Plan').selectOption('pro');
        await bob.expectUsableEverywhere();
        await bob.submit('Continue to payment', { Organization: 'Globex', 'New password': password });
        await pay(bob);
        await bob.save('Create cluster');
        await bob.page.waitForURL(/start\?cluster=globex-\w+-main/);
      });

      await test.step('a week later the account is gone, and its last statement follows', async () => {
        sql(server, `UPDATE queengate.tenants SET delete_at = now() WHERE slug = '${slug}'`);
        await expect
          .poll(() => sql(server, `SELECT status FROM queengate.tenants WHERE slug = '${slug}'`))
          .toMatch(/^(deleting\n)?$/);
        setBillingClock(server, '63 days');
        expect((await receive(founder, 'Your account is closed')).body).toContain(`${slug}, plan pro, fee`);
      });

      const { items } = await server.admin<{ items: { action: string; actor_name?: string }[] }>(
        'GET',
        `/audit?tenant=${slug}&limit=1000`,
      );
      const outsiders = items.filter((e) => e.actor_name && ![founder, colleague].includes(e.actor_name));
      expect(outsiders).toMatchObject([{ actor_name: 'billing', action: 'tenant_external_id_set' }]);
      expect([...ada.problems, ...bob.problems]).toEqual([]);
      await Promise.all([ada.page.close(), bob.page.close()]);
    },
    address,
  ).finally(() => {
    billing.stop();
    smtp.stop();
  });
});
