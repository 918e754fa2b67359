import type { Locator } from '@playwright/test';
import { expect, test } from './support/fixtures';

const expectLink = (within: Locator, name: string, to: string) =>
  expect(within.getByRole('link', { name, exact: true }).first()).toHaveAttribute('href', to);

test('pages, findings, empty lists, errors and refusals link to the manual', async ({ ui, tenant }) => {
  const { page } = ui;
  await tenant.push('orders');
  await tenant.consume('orders', 'billing', 1, 'declined');
  await expect(tenant.api('POST', '/push', { items: 7 })).rejects.toThrow('/docs/reference/errors#invalid_request');

  await ui.open('');
  await expectLink(page.getByRole('banner'), 'Manual', '/docs/');
  await expectLink(page.getByRole('banner'), 'API reference', '/docs/api');
  // The finding's own link covers its row, so check that a click reaches the guide.
  const opened = page.waitForEvent('popup');
  await ui.follow('Guide', ui.main.getByRole('listitem').filter({ hasText: 'dead letter' }));
  await expect(await opened).toHaveURL(/\/docs\/guides\/failing-jobs#recover-dead-letters$/);

  await ui.go('Key-value store');
  await expectLink(ui.main, 'Guide', '/docs/guides/kv');
  await expectLink(ui.main, 'Read the guide', '/docs/guides/kv');
  await ui.go('Plan and usage');
  await expectLink(ui.main, 'invalid_request', '/docs/reference/errors#invalid_request');

  await ui.logOut();
  await ui.logIn(tenant.email, 'a wrong password');
  await expectLink(ui.main, 'About this error', '/docs/reference/errors#unauthorized');
  await expectLink(ui.main, 'Manual', '/docs/');
});
