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

  await ui.expireConfirmation();
  await ui.follow('People, owners and billing access');
  await ui.field('Search people').fill(next);
  await ui.manage(next, 'Make owner');
  await ui.expectUsableEverywhere();
  await ui.save('Make owner', { 'Hand over': true, 'Current password': password });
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

test('owners and operators are told whose rights a cluster changes @long', async ({
  ui,
  operator,
  tenant: { slug },
  server,
}) => {
  const [admin, typo] = [`bob_b@${slug}.test`, `${slug}-stagign`];
  const [loses, gains] = [`${admin} will not be admin of every cluster`, `${admin} will be admin of every cluster`];
  await server.admin('POST', '/users', { email: admin, tenant: slug, password });
  await server.admin('POST', `/clusters/${slug}/members`, { email: admin, role: 'admin' });

  await operator.open('admin/clusters');
  await operator.click('New cluster');
  await operator.field('Tenant').fill(slug);
  await operator.field('Slug').focus();
  await expect(operator.dialog).toContainText(loses);
  await operator.submit('Create cluster', { Slug: typo, Plan: ['free'] });
  await expect(operator.dialog).toContainText(new RegExp(`created with a warning.*${loses}`));
  await operator.page.keyboard.press('Escape');
  await operator.click('Delete');
  await expect(operator.dialog).toContainText(gains);

  await ui.open('organization');
  await ui.click('Delete', ui.row(typo));
  await expect(ui.dialog).toContainText(gains);
  await expect(ui.dialog).toContainText('its place is free');
  await ui.expectUsableEverywhere();
  await ui.save('Delete cluster', { [`Type “${typo}” to confirm`]: typo, 'Current password': password });
  await expect(ui.main).toContainText('1 of 3 used');
  await ui.click('Undo deletion');
  await expect(ui.dialog).toContainText(loses);
  await ui.save('Undo deletion');
  await expect(ui.main).toContainText('2 of 3 used');
});
