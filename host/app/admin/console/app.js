// Entry point: signs in, then shows the view that the address names.

import { ApiError, events, get, token } from "./lib/api.js";
import { fill, h } from "./lib/dom.js";
import { reasonOf } from "./lib/format.js";
import { Rates } from "./lib/rates.js";
import { route } from "./router.js";
import { sidebar } from "./sidebar.js";
import { restoreTheme } from "./theme.js";
import { empty, notice } from "./ui/content.js";
import { button } from "./ui/controls.js";
import { toasts } from "./ui/dialogs.js";
import { REFRESH_MS } from "./ui/live.js";
import { signInView } from "./views/sign-in.js";

/** @param {Session} session */
function open(session) {
  const lifetime = new AbortController();
  const { signal } = lifetime;
  const rates = new Rates();
  const main = h("main", { class: "stack", tabindex: -1 });

  /** @param {string} [reason] */
  function signIn(reason) {
    lifetime.abort();
    token.clear();
    fill(
      document.body,
      signInView(open, { reason, cancel: session.authentication === "on" ? undefined : start }),
    );
  }

  events.addEventListener("unauthorized", () => signIn("weir no longer accepts your credentials."), {
    signal,
  });
  fill(
    document.body,
    button("Skip to content", () => main.focus(), { style: "skip" }),
    sidebar(session, signal, rates, () => signIn()),
    h(
      "div",
      "page stack",
      session["read-only"] &&
        notice("plain", "This console is read-only. Sign in with the admin token to make changes."),
      main,
    ),
    toasts,
  );
  route(main, session, signal, rates);
}

async function start() {
  try {
    open(await get("session"));
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) {
      const reason = token.get() ? error.message : undefined;
      token.clear();
      fill(document.body, signInView(open, { reason }));
    } else {
      fill(document.body, h("main", "centered", empty("alert", "Waiting for weir", reasonOf(error))));
      setTimeout(start, REFRESH_MS);
    }
  }
}

addEventListener("keydown", (event) => {
  if (event.key !== "/" || document.activeElement?.matches("input, textarea, select")) return;
  const box = document.querySelector("main input[type=search]") ?? document.querySelector("main input");
  if (!(box instanceof HTMLElement)) return;
  event.preventDefault();
  box.focus();
});

restoreTheme();
// Without raw JSON values, saving a configuration would round its 64-bit integers.
if ("rawJSON" in JSON) void start();
else
  fill(
    document.body,
    h("main", "centered", empty("alert", "This browser is too old", "Update it to use the console.")),
  );
