import { expect, test } from './support/fixtures';

test.use({ viewport: { width: 1366, height: 650 } });

test('the operator finds a throttled tenant and previews a larger plan', async ({ operator: ui, tenant, server }) => {
  const { page } = ui;
  // Tokens hardly refill, so the counts do not depend on the speed of the machine.
  for (const [code, burst] of Object.entries({ starter: 10, growth: 25, scale: 100 }))
    await server.admin('POST', '/plans', { code, limits: { max_msgs_per_sec: 0.001, msgs_burst: burst } });
  await server.admin('PUT', `/clusters/${tenant.slug}/plan`, { plan: 'starter' });
  await expect
    .poll(() => server.admin('GET', `/clusters/${tenant.slug}/effective`))
    .toMatchObject({ limits: { msgs_burst: 10 } });
  const pushes = await Promise.allSettled(
    Array.from({ length: 40 }, (_, payload) => tenant.api('POST', '/push', { items: [{ queue: 'orders', payload }] })),
  );
  expect(pushes.filter((push) => push.status === 'rejected')).toHaveLength(30);

  await ui.open('');
  await ui.expectTitle('Overview');
  await page.evaluate(() => {
    const count = (name: string) => () =>
      sessionStorage.setItem(name, String(Number(sessionStorage.getItem(name)) + 1));
    addEventListener('click', count('clicks'), true);
    addEventListener('change', count('clicks'), true); // choosing an option is a second click
    addEventListener('keydown', count('keys'), true);
  });
  await ui.enter('Operator');
  await expect(ui.main).toContainText(`${tenant.slug}: Message rate limit: 30 requests refused`);
  await expect(
    ui.main.getByRole('img', { name: /^Requests per minute. [\d,]+ served and [1-9][\d,]+ refused/ }),
  ).toBeVisible();
  await ui.click('Change plan', ui.row(new RegExp(`^${tenant.slug}Tenant.*starter`)));
  const save = ui.dialog.getByRole('button', { name: 'Change plan' });
  await expect(save).toBeDisabled();
  await ui.field('Plan').click();
  await ui.field('Plan').selectOption('growth');
  await expect(ui.dialog).toContainText('the cluster would still be restricted');
  await expect(ui.row('Message rate')).toContainText('15 requests refused (now 30)');
  expect(await page.evaluate(() => ['clicks', 'keys'].map((name) => Number(sessionStorage.getItem(name))))).toEqual([
    4, 0,
  ]);

  await ui.field('Plan').selectOption('scale');
  await expect(ui.row('Message rate')).toContainText('None refused (now 30)');
  await ui.expectAccessible();
  expect(await server.admin('GET', `/clusters/${tenant.slug}`)).toMatchObject({ plan: 'starter' });
  await ui.save('Change plan');
  expect(await server.admin('GET', `/clusters/${tenant.slug}`)).toMatchObject({ plan: 'scale' });

  await ui.follow('Message rate limit', ui.row(new RegExp(`^${tenant.slug}Tenant`)));
  await expect(ui.row('POST /api/v1/push')).toHaveCount(30);
  await expect(ui.field('Refused by')).toHaveValue('msgs');
  await ui.follow('Message rate limit');
  await expect(ui.main).toContainText('An operator can raise max_msgs_per_sec');

  await ui.open('admin/clusters/detail', { id: tenant.slug, tab: 'overrides' });
  await ui.submit('Review changes', { 'Message rate': '5000' });
  await expect(ui.dialog).toContainText('its burst only 100, so a larger batch gets 413. Raise Message burst too');
});

test('paused deliveries are shown to the operator and the tenant', async ({ operator, ui, server }) => {
  await server.admin('PUT', '/cells/local/maintenance', { pop: true });
  try {
    await operator.open('admin');
    await expect(operator.main).toContainText('Deliveries paused on cell local');
    await operator.go('System');
    await expect(operator.row(/^local/).locator('[data-label=Status]')).toHaveText('Deliveries paused');
    for (const page of ['', 'queues']) {
      await ui.open(page);
      await expect(ui.main).toContainText('Deliveries paused by an operator');
    }
  } finally {
    await server.admin('PUT', '/cells/local/maintenance', { pop: false });
  }
  await expect(ui.main).not.toContainText('paused');
});
