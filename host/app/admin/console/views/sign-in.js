// The sign-in page.

import { get, token } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { notice } from "../ui/content.js";
import { actionForm, button, field, input, submit } from "../ui/controls.js";

/** @param {(session: Session) => void} open
 * @param {{ reason?: string, cancel?: () => unknown }} options */
export function signInView(open, { reason, cancel }) {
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
      actionForm(
        signIn,
        field("Token", box, hint),
        cancel && button("Continue read-only", cancel),
        submit("Sign in"),
      ),
    ),
  );
}
