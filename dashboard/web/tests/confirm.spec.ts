import { expect, test } from './support/fixtures';

test('on a phone, the page and the confirmation name the cluster', async ({ ui, tenant, server }) => {
  const create = () =>
    server.admin<{ public_id: string }>('POST', `/clusters/${tenant.slug}/keys`, { name: 'app', scopes: ['read'] });
  const [kept, revoked] = [await create(), await create()];
  await ui.page.setViewportSize({ width: 375, height: 700 });
  await ui.open('keys');
  await expect(ui.page.getByRole('banner').getByText(tenant.slug, { exact: true }).first()).toBeInViewport();
  await ui.click('Revoke', ui.row(revoked.public_id));
  await ui.expectSummary({ Cluster: tenant.slug, 'Key name': 'app', ID: revoked.public_id, Affects: '1 key' });
  await ui.expectUsableEverywhere();
  await ui.confirm('Revoke key', 'app');
  await expect(ui.row(revoked.public_id)).toContainText('Revoked');
  await expect(ui.row(kept.public_id)).toContainText('Active');
});

test('a wider action names the organization or the service', async ({ operator: ui, tenant: { slug }, server }) => {
  await server.admin('PUT', `/tenants/${slug}/issuers/corp`, {
    issuer: `https://${slug}.test`,
    audience: 'queues',
    rules: [],
    active: false,
  });
  await ui.open('settings', { cluster: slug });
  await ui.click('Revoke tokens');
  await ui.expectSummary({ Organization: slug, Issuer: 'corp', Affects: 'All tokens of every subject' });
  await ui.field('Subject').fill('ann');
  await ui.expectSummary({ Organization: slug, Issuer: 'corp', Affects: 'All tokens of ann' });

  const Service = new URL(server.gateway_url).host;
  await ui.open('admin/tenants/detail', { id: slug });
  await ui.click('Delete', ui.row('corp'));
  await ui.expectSummary({ Service, Tenant: slug, Issuer: 'corp', Affects: '1 issuer' });
  await ui.click('Cancel');
  await ui.click('Delete');
  await ui.expectSummary({ Service, Tenant: slug, Affects: '1 tenant with 1 cluster' });

  const { clusters } = await server.admin<{ clusters: number }>('GET', '/cells/local');
  await ui.open('admin/cells/detail', { id: 'local' });
  await ui.click('Pause deliveries');
  await ui.expectSummary({ Service, Cell: 'local', Affects: `${clusters} clusters` });
});
