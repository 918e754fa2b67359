import { generateKeyPairSync, sign } from 'node:crypto';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Dashboard } from './support/dashboard';
import { expect, password, startSession, test, type Tenant } from './support/fixtures';
import type { Server } from './support/server';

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
  await expect(ui.row('corp')).toContainText(
    'releases: If repository begins with "acme/" and ref is "main"; Roles producer; On misspelled; Push to orders; ' +
      'Only the partition in the claim org › id; Group web; Message rate 5/s',
  );
  await expect(ui.row('corp')).toContainText(/first, "a, b".*Inline keys.*no cluster "misspelled"/);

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

/** Pushes with a token until the response has this status, and returns its request id. */
async function pushUntil(status: number, server: Server, tenant: Tenant, claims: object = {}, queue = 'orders') {
  const signed = token({ aud: 'queues', exp: Math.round(Date.now() / 1000) + 600, ...claims });
  const headers = { Authorization: `Bearer ${signed}`, 'X-Queen-Act-Cluster': tenant.slug };
  const body = JSON.stringify({ items: [{ queue, payload: 1 }] });
  let id = '';
  await expect(async () => {
    const response = await fetch(`${server.gateway_url}/api/v1/push`, { method: 'POST', headers, body });
    expect(response.status).toBe(status);
    id = ((await response.json()) as { request_id: string }).request_id;
  }).toPass();
  return id;
}

const checkout = { name: 'checkout', claim: 'sub', value: 'job', roles: ['producer'], only: { produce: ['orders'] } };

const putIssuer = (server: Server, tenant: Tenant, changes: object = {}) =>
  server.admin('PUT', `/tenants/${tenant.slug}/issuers/corp`, {
    issuer,
    audience: 'queues',
    jwks,
    rules: [checkout],
    ...changes,
  });

test('a refusal names the rule, and its credential can be revoked as shown', async ({ ui, tenant, server }) => {
  await putIssuer(server, tenant, { rules: [{ ...checkout, limits: { max_msgs_per_sec: 0.01, msgs_burst: 1 } }] });
  await pushUntil(201, server, tenant);
  await pushUntil(429, server, tenant);
  const id = await pushUntil(403, server, tenant, {}, 'invoices');
  await ui.open('refusals', { id });
  await expect(ui.main).toContainText(/Reason\s*restricted\s*Issuer\s*corp\s*Matching rules\s*checkout/);
  await expect(ui.main).toContainText("add the name to a rule's only");
  await expect(ui.row('Key or rule message rate limit').first()).toContainText('corp:job');
  const shown = await ui.row('Token: restricted').locator('[data-label=Credential]').innerText();

  await ui.open('settings');
  await ui.click('Revoke tokens');
  await ui.save('Revoke tokens', { Subject: shown });
  await ui.expectToast('Any tokens of job and corp:job revoked');
  await pushUntil(401, server, tenant);
});

test('a token of no active issuer is filed under the named cluster', async ({ ui, tenant, server }) => {
  await putIssuer(server, tenant, { active: false });
  await ui.open('refusals', { id: await pushUntil(401, server, tenant) });
  await expect(ui.main).toContainText(/Reason\s*unknown_issuer.*Add or enable an issuer/);

  const headers = { Authorization: `Bearer ${token({})}` };
  const response = await fetch(`${server.gateway_url}/api/v1/resources/queues`, { headers });
  await ui.submit('Look up', { 'Request ID': ((await response.json()) as { request_id: string }).request_id });
  await expect(ui.main).toContainText(/If the request named no cluster.*the operator can look it up/);
});

test('an issuer and its refusals say why its keys cannot be fetched', async ({ ui, tenant, server }) => {
  const provider = createServer((_, response) => response.end(JSON.stringify(jwks)));
  await new Promise<void>((listening) => provider.listen(0, '127.0.0.1', listening));
  const jwks_url = `http://127.0.0.1:${(provider.address() as AddressInfo).port}`; // not in gateway.issuer_networks
  await putIssuer(server, tenant, { jwks: undefined, jwks_url });
  await ui.open('settings');
  await expect(ui.row('corp')).toContainText('No keys fetched yet');
  const id = await pushUntil(503, server, tenant).finally(() => provider.close());
  await ui.open('refusals', { id });
  await expect(ui.main).toContainText(/Reason\s*keys_unavailable.*Cannot fetch keys\s*the address is not public/);
  await ui.open('settings');
  await expect(ui.row('corp')).toContainText(/Cannot fetch keys.*the address is not public/);
  await expect(ui.row('corp')).not.toContainText('Active');
  await ui.expectUsableEverywhere();

  await ui.click('Edit');
  await ui.save('Save', { 'JWKS URL': '', 'Inline keys': JSON.stringify(jwks) });
  await expect(ui.row('corp')).toContainText(/Active\s*Inline keys/);
});

test('errors, the list and the audit log call a rule alike', async ({ ui, tenant, server }) => {
  await putIssuer(server, tenant);
  const verified = { claim: 'email_verified', value: true, roles: ['viewer'] };
  await ui.open('settings');
  await ui.click('Edit');
  await ui.submit('Save', { Rules: '[{"claim": "a", "value": "b", "roles": ["viewer"], "when": [], "when": []}]' });
  await expect(ui.dialog).toContainText('"when" occurs twice');
  await ui.submit('Save', { Rules: JSON.stringify([checkout, { ...verified, roles: [] }]) });
  await expect(ui.dialog).toContainText('rules[1].roles: the rule grants nothing; list a role');
  await expect(ui.field('Rules')).toHaveAttribute('aria-invalid', 'true');
  await ui.save('Save', {
    'Issuer URL': 'sts.example.com',
    ES384: true,
    Rules: JSON.stringify([{ ...checkout, value: 'ann@example.com' }, verified]),
  });
  await expect(ui.row('corp')).toContainText('rules[1]: If email_verified is true; Roles viewer; On all clusters');
  const saved = await server.admin('GET', `/tenants/${tenant.slug}/issuers/corp`);
  expect(saved).toMatchObject({ issuer: 'sts.example.com', algorithms: ['RS256', 'ES256', 'ES384', 'EdDSA'] });

  await ui.open('audit');
  await expect(ui.row('Removed rule')).toContainText(
    /Removed rule checkout: If sub is "job".*Added rule checkout: If sub is "\(email address \w{8}\)".*Added rule: If email_verified is true/,
  );
  await expect(ui.row('Created for https://id.test')).toContainText('Added rule checkout');
  await expect(ui.main).not.toContainText('sha256');
});

test('removing an admin lists their issuers, and can disable them', async ({ ui, browser, tenant, server }) => {
  const email = `bob@${tenant.slug}.test`;
  await server.admin('POST', '/users', { email, tenant: tenant.slug, password });
  await server.admin('POST', `/clusters/${tenant.slug}/members`, { email, role: 'admin' });
  const bob = new Dashboard(await browser.newPage());
  await startSession(bob, server, email, password);
  const headers = { Origin: server.gateway_url, 'X-Queen-Act-Cluster': tenant.slug };
  const data = { issuer, audience: 'queues', jwks, rules: [checkout] };
  await expect(await bob.page.request.put('/api/console/issuers/own', { headers, data })).toBeOK();
  await bob.page.close();
  await pushUntil(201, server, tenant);

  await ui.open('people');
  await ui.click('Remove', ui.row(email));
  await expect(ui.dialog.getByRole('group', { name: 'Issuers of this person' })).toContainText('own');
  await ui.expectUsableEverywhere();
  await ui.save('Remove everywhere', { 'Disable 1 issuer now': true, 'Current password': password });
  await ui.expectToast(`${email} removed, 1 issuer disabled`);
  await pushUntil(401, server, tenant);
});
