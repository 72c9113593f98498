// Runs an OpenID Connect provider on a free port and prints its URL. Every login name is accepted, with any password.
// Its only client is the confidential web application "felix", whose redirect URI is the first argument.
import { createServer } from "node:http";
import Provider from "oidc-provider";

const server = createServer().listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: "felix", client_secret: "felix-secret", redirect_uris: [process.argv[2]] }],
    claims: { groups: ["groups"] },
    conformIdTokenClaims: false, // put the groups in the ID token
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: ["devs"] }) }),
  });
  server.on("request", provider.callback());
  console.log(issuer);
});
