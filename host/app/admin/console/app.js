// Entry point: signs in, then shows the view that the address names.

import { ApiError, events, get, token } from "./lib/api.js";
import { fill, h } from "./lib/dom.js";
import { dropDraft } from "./lib/draft.js";
import { reasonOf } from "./lib/format.js";
import { completeSignIn } from "./lib/issuer.js";
import { Rates } from "./lib/rates.js";
import { isViewer, lacksToken } from "./lib/session.js";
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

  /** @param {import("./views/sign-in.js").Options} options */
  function signIn(options) {
    lifetime.abort();
    token.clear();
    toasts.replaceChildren();
    const cancel = session.authentication === "on" ? undefined : () => start();
    fill(document.body, signInView(open, { ...options, cancel }));
  }

  function expire() {
    events.dispatchEvent(new Event("expiring"));
    signIn({ reason: "weir no longer accepts your credentials.", renews: token.isRenewable() });
  }

  function signOut() {
    dropDraft();
    signIn({ asksAgain: true });
  }

  events.addEventListener("unauthorized", expire, { signal });
  fill(
    document.body,
    button("Skip to content", () => main.focus(), { style: "skip" }),
    sidebar(session, signal, rates, signOut),
    h(
      "div",
      "page stack",
      isViewer(session) &&
        notice("plain", "Your role is read-only. It cannot make changes or read messages."),
      lacksToken(session) &&
        notice("plain", "This console is read-only. Sign in with the admin token to make changes."),
      main,
    ),
    toasts,
  );
  route(main, session, signal, rates);
}

/** @param {boolean} [isFresh] The token has just come from the issuer. Renewing it would loop. */
async function start(isFresh) {
  try {
    open(await get("session"));
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) {
      const reason = token.get() ? error.message : undefined;
      const renews = token.isRenewable() && !isFresh;
      token.clear();
      fill(document.body, signInView(open, { reason, renews }));
    } else {
      fill(document.body, h("main", "centered", empty("alert", "Waiting for weir", reasonOf(error))));
      setTimeout(start, REFRESH_MS, isFresh);
    }
  }
}

/** @param {unknown} error */
function signInFailed(error) {
  // A stray answer, such as one from the browser's history, does not end a session.
  if (token.get()) return start();
  fill(document.body, signInView(open, { reason: reasonOf(error), asksAgain: true }));
}

addEventListener("keydown", (event) => {
  if (event.key !== "/" || document.activeElement?.matches("input, textarea, select")) return;
  const box =
    document.querySelector("main input[type=search]:not([hidden] *)") ?? document.querySelector("main input");
  if (!(box instanceof HTMLElement)) return;
  event.preventDefault();
  box.focus();
});

restoreTheme();
// Without raw JSON values, saving a configuration would round its 64-bit integers.
if ("rawJSON" in JSON) void completeSignIn().then(start, signInFailed);
else
  fill(
    document.body,
    h("main", "centered", empty("alert", "This browser is too old", "Update it to use the console.")),
  );
