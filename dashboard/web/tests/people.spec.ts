import { Dashboard } from './support/dashboard';
import { expect, password, startSession, test } from './support/fixtures';

test('an owner manages and removes a colleague in all clusters, and an admin sees only their own', async ({
  ui,
  browser,
  server,
  tenant: { slug, email: owner },
}) => {
  const [email, guest, staging] = [`bob+work@${slug}.test`, `guest@${slug}.test`, `${slug}-staging`];
  const bob = new Dashboard(await browser.newPage());
  await server.admin('POST', '/clusters', { tenant: slug, slug: staging, plan: 'no-limits' });
  await server.admin('POST', '/users', { email, name: 'Bob Stone', tenant: slug, password });
  await server.admin('POST', `/clusters/${staging}/invites`, { email: guest, role: 'viewer' });
  await startSession(bob, server, email, password);
  for (const cluster of [slug, staging]) {
    await server.admin('POST', `/clusters/${cluster}/members`, { email, role: 'admin' });
    const headers = { Origin: server.gateway_url, 'X-Queen-Act-Cluster': cluster };
    await expect(
      await bob.page.request.post('/api/console/keys', { headers, data: { name: 'deploy', scopes: ['read'] } }),
    ).toBeOK();
  }

  await bob.open('members', { cluster: slug });
  await expect(bob.row(email).getByRole('button')).toHaveText(['Roles', 'Reset password', 'Remove from cluster']);
  await expect(bob.row(owner).getByRole('button')).toHaveCount(0);
  await expect(bob.main).not.toContainText(new RegExp(`staging|${guest}|Require`));
  await bob.expectUsableEverywhere();

  await ui.open('people', { cluster: slug });
  await expect(ui.row(guest)).toContainText(`${staging} Invited as viewer`);
  await ui.expectUsableEverywhere();
  await ui.click('Manage', ui.row(email));
  await ui.expectUsableEverywhere();
  await ui.click('Roles', ui.row(staging));
  await ui.save('Save', { admin: false, viewer: true });
  await expect(ui.row(email)).toContainText(new RegExp(`${slug} admin.*${staging} viewer`));

  await ui.click('Remove', ui.row(email));
  await ui.expectSummary({ Organization: slug, Person: email, Affects: `2 clusters: ${slug}, ${staging}` });
  await ui.expectUsableEverywhere();
  await ui.save('Remove everywhere', { 'Current password': password });
  await ui.expectToast('2 keys still valid');
  await expect(ui.row(email).getByText('Removed')).toHaveCount(2);
  await bob.page.reload();
  await expect(bob.main).toContainText('You are not a member of any cluster');

  await ui.click('Remove', ui.row(email));
  await ui.save('Remove everywhere', { 'Revoke 2 keys now': true });
  await ui.expectToast('2 keys revoked');
  await bob.page.close();
  expect(bob.problems).toEqual([]);
});
