// The sign-in page.

import { get, token } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { beginSignIn, findIssuer } from "../lib/issuer.js";
import { failure, notice } from "../ui/content.js";
import { actionForm, button, field, input, submit } from "../ui/controls.js";

/** @typedef {object} Options
 * @property {string} [reason] Why the user must sign in.
 * @property {() => unknown} [cancel] Continues without the admin token. There is no issuer in that mode.
 * @property {boolean} [renews] Goes to the issuer at once.
 * @property {boolean} [asksAgain] Makes the issuer ask for credentials, so that the user can choose another account. */

/** Offers the issuer, if weir has one.
 * @param {Options} options */
function issuerForm({ renews, asksAgain }) {
  const node = h("div", "stack");

  async function load() {
    try {
      const issuer = await findIssuer();
      if (!issuer) return fill(node);
      const label = `Sign in with ${new URL(issuer["authorization-endpoint"]).host}`;
      const form = actionForm(() => beginSignIn(issuer, asksAgain), null, submit(label, "primary issuer"));
      fill(node, form, h("small", "", "Or enter a token."));
      if (renews) form.requestSubmit();
    } catch (error) {
      fill(node, failure(error), button("Try the issuer again", load));
    }
  }

  void load();
  return node;
}

/** @param {(session: Session) => void} open
 * @param {Options} options */
export function signInView(open, options) {
  const { reason, cancel } = options;
  const box = input({ type: "password", required: true });

  async function signIn() {
    const text = box.value.trim();
    if (!/^[ -~]+$/.test(text))
      throw new Error("A token has only printable ASCII characters. Copy it again.");
    token.set(text);
    try {
      open(await get("session"));
    } catch (error) {
      token.clear();
      throw error;
    }
  }

  document.title = "Sign in · weir";
  queueMicrotask(() => box.focus());
  const hint = "Your JWT, or weir's admin token. It is kept only in this tab.";
  return h(
    "main",
    "centered",
    h(
      "div",
      "card stack sign-in",
      h("img", { src: "console/logo.svg", alt: "" }),
      h("h1", "", "Sign in to weir"),
      reason && notice("warn", reason),
      !cancel && issuerForm(options),
      actionForm(
        signIn,
        field("Token", box, hint),
        cancel && button("Continue read-only", cancel),
        submit("Sign in"),
      ),
    ),
  );
}
