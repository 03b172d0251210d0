// Sign-in through an OpenID issuer: the authorization code flow with PKCE (RFC 7636). weir exchanges the code.

import { ApiError, get, post, token } from "./api.js";

const ATTEMPT_KEY = "weir.sign-in";

/** @param {Uint8Array} bytes */
const base64Url = (bytes) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");

const randomText = () => base64Url(crypto.getRandomValues(new Uint8Array(32)));

const redirectUri = () => location.origin + location.pathname;

/** Returns null if weir is not set up for this kind of sign-in. */
export const findIssuer = () =>
  get("sign-in").catch((error) => {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  });

/** Sends the browser to the issuer, which sends it back to the same view.
 * @param {Issuer} issuer
 * @param {boolean} [asksAgain] Makes the issuer ask for credentials, although it may still know the user. */
export async function beginSignIn(issuer, asksAgain) {
  if (!crypto.subtle)
    throw new Error(
      "Signing in through the issuer needs a secure connection. Open the console with https://, or on localhost.",
    );
  const [state, verifier] = [randomText(), randomText()];
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
  const address = new URL(issuer["authorization-endpoint"]);
  const query = {
    response_type: "code",
    client_id: issuer["client-id"],
    redirect_uri: redirectUri(),
    scope: issuer.scope,
    state,
    code_challenge: base64Url(new Uint8Array(digest)),
    code_challenge_method: "S256",
    ...(asksAgain && { prompt: "login" }),
  };
  for (const [name, value] of Object.entries(query)) address.searchParams.set(name, value);
  sessionStorage.setItem(ATTEMPT_KEY, JSON.stringify({ state, verifier, view: location.hash }));
  location.assign(address);
}

/** Stores the token if the address holds the issuer's answer, and returns whether it did. */
export async function completeSignIn() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has("code") && !answer.has("error")) return false;
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT_KEY) ?? "null");
  sessionStorage.removeItem(ATTEMPT_KEY);
  history.replaceState(null, "", redirectUri() + (attempt?.view ?? ""));
  if (attempt?.state !== answer.get("state"))
    throw new Error("The issuer's answer does not belong to a sign-in from this tab. Sign in again.");
  if (answer.has("error"))
    throw new Error(
      `The issuer refused the sign-in: ${answer.get("error_description") ?? answer.get("error")}`,
    );
  token.clear();
  const result = await post(
    "sign-in",
    {},
    {
      code: answer.get("code"),
      "code-verifier": attempt.verifier,
      "redirect-uri": redirectUri(),
    },
  );
  token.set(result.token, { isRenewable: true });
  return true;
}
