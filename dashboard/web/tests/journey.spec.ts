import { execSync } from 'node:child_process';
import { expect, password, test } from './support/fixtures';

test('from the printed login to a first message, a 429 and a raised limit @smoke', async ({
  server,
  operator,
  visitor: admin,
}) => {
  await test.step('the operator logs in with what the server printed', async () => {
    for (const text of [server.dashboard_url, server.admin_email, server.admin_password])
      await expect.poll(server.output).toContain(text);
    await operator.page.context().clearCookies();
    await operator.page.goto(server.dashboard_url);
    await operator.logIn(server.admin_email, server.admin_password);
  });

  const invitation = await test.step('creates a plan and a tenant, and invites its admin', async () => {
    await operator.enter('Operator');
    await operator.go('Plans');
    await operator.follow('New plan');
    // One message per 1,000 s: only the override can let a later push through.
    await operator.submit('Create plan', { Code: 'trial', 'Message rate': '0.001', 'Message burst': '3' });
    await expect(operator.row('trial')).toContainText('0.001/s');
    await operator.go('Tenants');
    await operator.click('New tenant');
    await operator.save('Create tenant', { Slug: 'acme', Name: 'Acme', Plan: ['trial'] });
    await operator.click('Invite admin');
    await operator.submit('Invite', { Email: 'admin@acme.test' });
    return operator.take('Link');
  });

  const curl = await test.step('the admin sets a password and creates a key', async () => {
    await admin.page.goto(invitation);
    await admin.submit('Accept invitation', { 'New password': password });
    await admin.click('New key');
    await admin.submit('Create key', { Name: 'first' });
    return admin.take('Command');
  });
  const push = () => Number(execSync(`${curl} --noproxy '*' -o /dev/null -w '%{http_code}'`));

  await test.step('pastes the curl line and sees the message', async () => {
    expect(push()).toBe(201);
    await admin.go('Queues');
    await admin.follow('queengate-sample');
    await expect(admin.stat('Waiting')).toHaveText('1');
    await expect(admin.row('{"hello":"world"}')).toBeVisible();
  });

  await test.step('pushing faster gets 429, and the dashboard names the limit', async () => {
    expect(Array.from({ length: 4 }, push)).toEqual([201, 201, 429, 429]);
    await admin.go('Overview');
    await admin.follow('Message rate limit: 2 requests refused');
    await expect(admin.limit('Message rate')).toContainText(/Burst 3Peak \d\/s 2Last refused/);
    await expect(admin.main.locator('.notice')).toHaveText([/^Message rate limit: .* push more slowly/]);
  });

  await test.step('the operator raises the limit, and pushes pass', async () => {
    await operator.follow('acme');
    await operator.submit('Preview change', { 'Message rate': '1000', 'Message burst': '2000' });
    await operator.save('Save overrides');
    await expect(admin.limit('Message rate')).toContainText('1,000/s Override');
    expect(Array.from({ length: 5 }, push)).toEqual(Array(5).fill(201));
  });
});
