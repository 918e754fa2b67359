import { generateKeyPairSync, sign } from 'node:crypto';
import { expect, test } from './support/fixtures';

const { publicKey, privateKey } = generateKeyPairSync('ed25519');
const jwks = { keys: [publicKey.export({ format: 'jwk' })] };
const issuer = 'https://id.test';

function token(claims: object) {
  const encode = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
  const signed = `${encode({ alg: 'EdDSA' })}.${encode({ iss: issuer, sub: 'job', ...claims })}`;
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}`;
}

test('edit every field of an issuer, and keep them in a later edit', async ({ ui, tenant, server }) => {
  const saved = () => server.admin('GET', `/tenants/${tenant.slug}/issuers/corp`);
  const rule = {
    name: 'releases',
    claim: 'repository',
    prefix: 'acme/',
    when: [{ claim: 'ref', value: 'main' }],
    roles: ['producer'],
    clusters: [tenant.slug],
    only: { produce: ['orders'] },
    partition_claim: ['org', 'id'],
    group: 'web',
    limits: { max_msgs_per_sec: 5 },
  };
  await ui.open('settings');
  await ui.click('Add issuer');
  await ui.submit('Save', {
    Name: 'corp',
    'Issuer URL': issuer,
    Audience: 'first, "a, b"',
    'Inline keys': JSON.stringify({ keys: [privateKey.export({ format: 'jwk' })] }),
    EdDSA: true,
    Rules: JSON.stringify([{ ...rule, clusters: ['misspelled'] }]),
  });
  await expect(ui.dialog).toContainText('give only public keys');
  await ui.save('Save', { 'Inline keys': JSON.stringify(jwks) });
  await ui.expectToast('Issuer saved, with a warning');
  await expect(ui.row('corp')).toContainText('Only the partition in the claim org › id; Group web');
  await expect(ui.row('corp')).toContainText(/first, "a, b".*releases: Push to orders.*no cluster "misspelled"/);

  await ui.click('Edit');
  await expect(ui.dialog).toContainText('no cluster "misspelled"');
  await ui.save('Save', { Rules: JSON.stringify([rule]) });
  await expect(ui.row('corp')).not.toContainText('misspelled');
  const before = await saved();
  expect(before).toMatchObject({ audience: ['first', 'a, b'], jwks, rules: [rule] });
  await ui.click('Edit');
  await ui.save('Save', { 'Accept its tokens': false });
  await expect(ui.row('corp')).toContainText('Disabled');
  expect(await saved()).toEqual({ ...(before as object), active: false });

  await ui.click('Edit');
  await ui.save('Save', { 'Inline keys': '' });
  expect(await saved()).not.toHaveProperty('jwks');
});

test('an edit sends back the fields that the form does not know', async ({ ui, tenant, server }) => {
  const settings = { issuer, audience: ['a, b'], algorithms: ['EdDSA'], rules: [], active: true };
  await server.admin('PUT', `/tenants/${tenant.slug}/issuers/corp`, settings);
  await ui.page.route('**/api/console/issuers/corp', async (route, request) => {
    if (request.method() !== 'GET') return route.fallback();
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...((await response.json()) as object), newer: 1 } });
  });
  await ui.open('settings');
  await ui.click('Edit');
  const sent = ui.page.waitForRequest((request) => request.method() === 'PUT');
  await ui.submit('Save');
  expect((await sent).postDataJSON()).toEqual({ ...settings, newer: 1 });
});

test('the refusal lookup says why a token was refused', async ({ ui, tenant, server }) => {
  await server.admin('PUT', `/tenants/${tenant.slug}/issuers/corp`, { issuer, audience: 'queues', jwks, rules: [] });
  const headers = { Authorization: `Bearer ${token({ aud: 'queues', exp: 1 })}`, 'X-Queen-Act-Cluster': tenant.slug };
  let id = '';
  await expect(async () => {
    const response = await fetch(`${server.gateway_url}/api/v1/resources/queues`, { headers });
    const error = (await response.json()) as { reason?: string; request_id: string };
    expect(error.reason).toBe('expired');
    id = error.request_id;
  }).toPass();
  await ui.open('refusals');
  await expect(ui.row('Token: expired')).toContainText('corp:job');
  await ui.submit('Look up', { 'Request ID': id });
  await expect(ui.main).toContainText(/Reason\s*expired\s*Issuer\s*corp/);
  await expect(ui.main).toContainText('Get a new token before the old one expires');
});
