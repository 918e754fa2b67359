import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';
import { SMTPServer } from 'smtp-server';

/** An OpenID provider that logs every browser in as `email`. */
export async function startIdentityProvider(gateway: string, email: string) {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: 'queengate', client_secret: 'secret', redirect_uris: [`${gateway}/auth/oidc/callback`] }],
    claims: { email: ['email', 'email_verified'], profile: ['name'] },
    conformIdTokenClaims: false,
    cookies: { keys: ['test'] },
    features: { devInteractions: { enabled: false } },
    ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email, email_verified: true }) }),
  });
  const grant = new provider.Grant({ accountId: email, clientId: 'queengate' });
  grant.addOIDCScope('openid email profile');
  const result = { login: { accountId: email }, consent: { grantId: await grant.save() } };
  const serve = provider.callback();
  server.on('request', (request, response) => {
    void (request.url?.startsWith('/interaction/')
      ? provider.interactionFinished(request, response, result)
      : serve(request, response));
  });
  return { issuer, stop: () => server.close() };
}

/** An SMTP server that collects the link in each message. */
export async function startMailServer() {
  const links: string[] = [];
  const smtp = new SMTPServer({
    disabledCommands: ['AUTH', 'STARTTLS'],
    disableReverseLookup: true,
    onData(stream, _, done) {
      void text(stream).then((mail) => {
        links.push(...(/http:\S+#\S+/.exec(mail.replaceAll('=\r\n', '')) ?? []));
        done();
      });
    },
  });
  await once(smtp.listen(0, '127.0.0.1'), 'listening');
  return { address: `127.0.0.1:${(smtp.server.address() as AddressInfo).port}`, links, stop: () => smtp.close() };
}
