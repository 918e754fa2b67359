import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';
import { SMTPServer } from 'smtp-server';
import type { Client } from './server';

/** An OpenID provider that logs every browser in as `email`. It sends `groups` only for that scope. */
export async function startIdentityProvider(gateway: string, email: string, path = '/auth/oidc/callback') {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: 'queengate', client_secret: 'secret', redirect_uris: [gateway + path] }],
    claims: { email: ['email', 'email_verified'], profile: ['name'], groups: ['groups'] },
    conformIdTokenClaims: false,
    cookies: { keys: ['test'] },
    features: { devInteractions: { enabled: false } },
    ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email, email_verified: true, groups: ['queues'] }),
    }),
  });
  const grant = new provider.Grant({ accountId: email, clientId: 'queengate' });
  grant.addOIDCScope('openid email profile groups');
  const result = { login: { accountId: email }, consent: { grantId: await grant.save() } };
  const serve = provider.callback();
  server.on('request', (request, response) => {
    void (request.url?.startsWith('/interaction/')
      ? provider.interactionFinished(request, response, result)
      : serve(request, response));
  });
  return { issuer, stop: () => server.close() };
}

export interface Mail {
  to: string;
  subject: string;
  body: string;
}

/** An SMTP server that collects plain-text messages, and separately the login links in them. */
export async function startMailServer() {
  const links: string[] = [];
  const mails: Mail[] = [];
  const smtp = new SMTPServer({
    disabledCommands: ['AUTH', 'STARTTLS'],
    disableReverseLookup: true,
    onData(stream, { envelope }, done) {
      void text(stream).then((raw) => {
        const [head = '', ...paragraphs] = raw.split('\r\n\r\n');
        const quoted = paragraphs.join('\n\n').replaceAll('=\r\n', '').replaceAll('\r', '');
        const body = decodeURIComponent(quoted.replaceAll('%', '%25').replaceAll('=', '%'));
        const subject = /^Subject: (.*)/m.exec(head.replaceAll(/\r\n\s+/g, ' '))?.[1] ?? '';
        mails.push({ to: envelope.rcptTo[0]?.address ?? '', subject, body });
        links.push(...(/http:\S+#\S+/.exec(body) ?? []));
        done();
      });
    },
  });
  await once(smtp.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(smtp.server.address() as AddressInfo).port}`;
  return { address, links, mails, stop: () => smtp.close() };
}

interface Visit {
  tenant: { id: string; slug: string };
  return_url: string;
}

/** An operator's billing system: a payment page at /start that accepts every card, and a webhook at /events. */
export async function startBillingSystem(admin: () => Client) {
  const events: { type: string; data: Record<string, unknown> }[] = [];
  async function respond(request: IncomingMessage, response: ServerResponse) {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://stand-in');
    if (pathname === '/events') return events.push(JSON.parse(await text(request)) as (typeof events)[number]);
    const visit = await admin()<Visit>('POST', '/payment-tokens/verify', { token: searchParams.get('token') ?? '' });
    if (request.method === 'GET')
      return response
        .setHeader('Content-Type', 'text/html')
        .write(
          `<main><h1>Pay for ${visit.tenant.slug}</h1><form method="post"><button>Save card</button></form></main>`,
        );
    await admin()('PATCH', `/tenants/${visit.tenant.id}`, { external_id: 'cus_1042' });
    return response.writeHead(303, { Location: visit.return_url });
  }
  const server = createServer((request, response) => {
    void respond(request, response)
      .catch(() => response.writeHead(400))
      .finally(() => response.end());
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, events, stop: () => server.close() };
}
