// Runs an OpenID Connect provider on a free port and prints its URL. Every login name is accepted, with any password.
// Only alice is in the group "devs". The client "billing" gets access tokens for the audience "kafka", which are valid for
// ten seconds.
import { createServer } from "node:http";
import Provider from "oidc-provider";

// In a large organisation, a person also has hundreds of groups that no access rule names.
const groupsOfAlice = ["devs", ...Array.from({ length: 200 }, (_, i) => String(i).padStart(36, "0"))];

const server = createServer().listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [{
      client_id: "felix",
      application_type: "native",
      token_endpoint_auth_method: "none",
      redirect_uris: ["http://127.0.0.1/callback", "http://127.0.0.1/console/signin/callback"],
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
    }, {
      client_id: "billing",
      client_secret: "billing-secret",
      redirect_uris: [],
      response_types: [],
      grant_types: ["client_credentials"],
    }],
    claims: { groups: ["groups"] },
    conformIdTokenClaims: false, // put the groups in the ID token
    features: {
      deviceFlow: { enabled: true },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: (_, client) => (client.clientId === "billing" ? "urn:kafka" : undefined),
        getResourceServerInfo: () => ({ audience: "kafka", scope: "", accessTokenFormat: "jwt", accessTokenTTL: 10 }),
      },
    },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub === "alice" ? groupsOfAlice : [] }) }),
  });
  server.on("request", provider.callback());
  console.log(issuer);
});
