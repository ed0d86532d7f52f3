// The package oidc-provider on loopback, with pages that load nothing from other hosts.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import Provider from 'oidc-provider';

/** It has characters that OAuth encodes. */
export const CLIENT_SECRET = 'a secret+with/odd:characters%';
const GROUPS = { ann: ['/team-a', '/shop', '/choir'], bob: ['/team-b/devs'], stranger: ['/choir'] };
/** Go's client renews a token ten seconds before it expires. */
const TOKEN_S = 12;

export class IdentityProvider {
  /** The external URL of granary. */
  site = '';
  /** How many tokens Prometheus has got. */
  issued = 0;
  #server = null;

  constructor(port) {
    this.port = port;
    this.url = `http://127.0.0.1:${port}`;
  }

  /** Each start has a new key, and none of the old ones. */
  async start() {
    const provider = new Provider(this.url, this.#settings());
    provider.on('client_credentials.issued', () => this.issued++);
    const serve = provider.callback();
    this.#server = createServer((request, response) => {
      const { pathname, searchParams } = new URL(request.url, this.url);
      if (!pathname.startsWith('/interaction/')) return serve(request, response);
      const accountId = searchParams.get('user');
      if (accountId) return provider.interactionFinished(request, response, { login: { accountId } });
      response.setHeader('content-type', 'text/html');
      response.end('<form><label>User <input name="user"></label><button>Sign in</button></form>');
    });
    await once(this.#server.listen(this.port, '127.0.0.1'), 'listening');
  }

  async stop() {
    if (!this.#server?.listening) return;
    const closed = once(this.#server.close(), 'close');
    this.#server.closeAllConnections();
    await closed;
  }

  #settings() {
    const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey;
    const web = {
      redirect_uris: [`${this.site}/login/callback`],
      post_logout_redirect_uris: [`${this.site}/graph`],
    };
    const machine = { grant_types: ['client_credentials'], redirect_uris: [], response_types: [] };
    return {
      jwks: { keys: [{ ...key.export({ format: 'jwk' }), kid: randomUUID() }] },
      clients: [
        { client_id: 'granary', client_secret: CLIENT_SECRET, ...web },
        { client_id: 'prometheus', client_secret: CLIENT_SECRET, ...machine },
        { client_id: 'script', client_secret: CLIENT_SECRET, ...machine },
      ],
      cookies: { keys: [randomUUID()] },
      pkce: { required: () => true },
      claims: { email: ['email', 'email_verified'], profile: ['groups'] },
      conformIdTokenClaims: false,
      ttl: { ClientCredentials: TOKEN_S, AccessToken: 60, IdToken: 60, Grant: 600, Interaction: 600, Session: 600 },
      findAccount: (_, sub) => ({
        accountId: sub,
        // Bob's ID token has nothing but `sub`, and UserInfo fails for Ann, who does not need it.
        claims(use) {
          if (sub === 'ann' && use === 'userinfo') throw new Error('UserInfo is down');
          if (sub === 'bob' && use === 'id_token') return { sub };
          return { sub, email: `${sub}@example.org`, email_verified: true, groups: GROUPS[sub] };
        },
      }),
      // No page asks for consent.
      async loadExistingGrant({ oidc }) {
        const grant = new oidc.provider.Grant({ clientId: 'granary', accountId: oidc.session.accountId });
        grant.addOIDCScope('openid email profile');
        await grant.save();
        return grant;
      },
      renderError: (context, error) => void (context.body = error),
      features: {
        devInteractions: { enabled: false },
        clientCredentials: { enabled: true },
        resourceIndicators: {
          defaultResource: (_, client) => (client.clientId === 'granary' ? undefined : 'urn:granary'),
          getResourceServerInfo: () => ({ scope: '', audience: 'granary', accessTokenFormat: 'jwt' }),
        },
        rpInitiatedLogout: {
          logoutSource(context, form) {
            context.type = 'html';
            context.body = `${form}<button form="op.logoutForm" name="logout" value="yes">Sign out</button>`;
          },
        },
      },
    };
  }
}
