// An OpenID provider on the listening socket that `it/admin/console.rs` passes as standard input. It requires PKCE.

import { Buffer } from "node:buffer";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { createServer } from "node:http";
import { require } from "./tools.js";
import { setup } from "./weir.js";

const LIFETIME_SECONDS = 3600;
// The library's own form loads a font from the internet.
const LOGIN_FORM = `<!doctype html><title>Issuer</title><link rel="icon" href="data:,">
<form><label>User <input name="user"></label><button>Log in</button><button name="deny">Deny</button></form>`;

const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const provider = new (require("oidc-provider").default)(setup.issuer, {
  clients: [
    { client_id: setup.clientId, token_endpoint_auth_method: "none", redirect_uris: [`${setup.admin}/`] },
  ],
  pkce: { required: () => true },
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  ttl: Object.fromEntries(
    ["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map((name) => [name, LIFETIME_SECONDS]),
  ),
  claims: { openid: ["sub", "role"] },
  findAccount: (_, accountId) => ({
    accountId,
    claims: () => ({ sub: accountId, role: accountId.split("@")[0] }),
  }),
  // The user is not asked for consent.
  async loadExistingGrant({ oidc }) {
    const grant = new provider.Grant({ clientId: oidc.client.clientId, accountId: oidc.session.accountId });
    grant.addOIDCScope(oidc.params.scope);
    await grant.save();
    return grant;
  },
});

/** How many codes were exchanged for tokens, and how many were refused. */
export const exchanges = { granted: 0, refused: 0 };
provider.on("grant.success", () => exchanges.granted++);
provider.on("grant.error", () => exchanges.refused++);

const serve = provider.callback();
createServer((request, response) => {
  const { pathname, searchParams } = new URL(request.url, setup.issuer);
  if (!pathname.startsWith("/interaction/")) return serve(request, response);
  if (!searchParams.has("user")) return response.setHeader("Content-Type", "text/html").end(LOGIN_FORM);
  const result = searchParams.has("deny")
    ? { error: "access_denied", error_description: "the user declined" }
    : { login: { accountId: searchParams.get("user") } };
  return provider.interactionFinished(request, response, result);
}).listen({ fd: 0 });

/** Returns one of the provider's tokens as if it had been issued a day earlier, so that no test waits for its end. */
export function expired(token) {
  const [header, payload] = token.split(".");
  const claims = JSON.parse(Buffer.from(payload, "base64url"));
  for (const name of ["iat", "exp"]) claims[name] -= 24 * 3600;
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
  return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
}
