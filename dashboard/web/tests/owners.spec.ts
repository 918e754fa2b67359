import { expect, password, test } from './support/fixtures';

test('a suspension shows its reason, and an owner hands over, leaves and joins another tenant @long', async ({
  ui,
  operator,
  tenant: { slug, email },
  server,
}) => {
  const next = `next@${slug}.test`;
  await server.admin('POST', '/users', { email: next, tenant: slug, password });
  await operator.open('admin/tenants/detail', { id: slug });
  await expect(operator.row(email).getByRole('button', { name: 'Remove' })).toBeVisible();
  await operator.click('Edit');
  await operator.save('Save', { 'Cluster limit': '7' });
  await operator.click('Change status');
  await operator.save('Change status', { Status: ['suspended'], Reason: 'Invoice <b>7</b> is overdue.' });

  await ui.open('');
  await expect(ui.main).toContainText('The queues of this cluster cannot be read');
  await expect(ui.main).not.toContainText(/Could not load|Needs attention/);
  await ui.expectUsableEverywhere();
  await ui.follow('Organization');
  await expect(ui.row(email)).toContainText('The last owner cannot be removed');
  await expect(ui.row(email).getByRole('button')).toHaveCount(0);
  await expect(ui.main).toContainText('This cluster is suspended.Invoice <b>7</b> is overdue.');
  await expect(ui.main).toContainText('1 of 7 used');
  await ui.expectUsableEverywhere();
  await ui.click('Close account');
  await expect(ui.dialog).toContainText('Ask the operator for an export');
  await ui.save('Close account', { [`Type “${slug}” to confirm`]: slug, 'Current password': password });
  await operator.page.reload();
  await expect(operator.main).toContainText('An owner has scheduled the deletion');
  await operator.expectUsableEverywhere();
  await operator.act('Undo deletion');

  await ui.click('Add owner');
  await ui.expectUsableEverywhere();
  await ui.save('Hand over ownership', { Email: next, 'Hand over': true, 'Current password': password });
  await expect(ui.sidebar.getByRole('link', { name: 'Organization' })).toHaveCount(0);
  await ui.open('account');
  await ui.click('Leave organization');
  await ui.confirm('Leave organization', slug);
  await expect(ui.main).toContainText('You are not a member of any cluster');

  const { link } = await server.admin<{ link: { url: string } }>('POST', '/clusters/demo/invites', {
    email,
    role: 'viewer',
  });
  await ui.page.goto(link.url);
  await expect(ui.main).toContainText('will leave its former organization');
  await ui.expectUsableEverywhere();
  await ui.submit('Accept invitation', { 'Current password': password });
  await ui.page.waitForURL(/start\?cluster=demo/);
});
