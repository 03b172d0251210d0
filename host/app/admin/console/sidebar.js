// The sidebar: navigation, health and the signed-in role. On a narrow screen it is a menu.

import { get, token } from "./lib/api.js";
import { h, patch } from "./lib/dom.js";
import { count } from "./lib/format.js";
import { currentRoute, href } from "./lib/links.js";
import { poll } from "./lib/poll.js";
import { switchTheme } from "./theme.js";
import { legend } from "./ui/charts.js";
import { badge } from "./ui/content.js";
import { button, iconButton } from "./ui/controls.js";
import { icon } from "./ui/icons.js";
import { REFRESH_MS } from "./ui/live.js";

/** @type {[label: string, icon: import("./ui/icons.js").Icon, ...views: string[]][]} */
const SECTIONS = [
  ["Overview", "overview", ""],
  ["Topics", "topics", "topics", "topic", "consumers"],
  ["RocketMQ groups", "groups", "groups"],
  ["Messages", "messages", "messages"],
  ["Extensions", "extensions", "extensions", "extension"],
  ["Bindings", "bindings", "bindings", "binding"],
  ["Tables", "tables", "tables"],
  ["Listing", "listing", "listing"],
  ["Audit log", "history", "audit"],
];

/** @param {Session} session
 * @param {AbortSignal} signal
 * @param {import("./lib/rates.js").Rates} rates Receives the counters of each health check.
 * @param {() => void} switchUser */
export function sidebar(session, signal, rates, switchUser) {
  const [health, attention] = [h("div"), h("span")];
  const links = SECTIONS.map(([label, symbol, view]) =>
    h("a", { href: href(view) }, icon(symbol), label, !view && attention),
  );
  const menu = iconButton("menu", "Menu", () => {
    menu.ariaExpanded = String(menu.ariaExpanded !== "true");
  });

  function markCurrent() {
    const [view] = currentRoute().path.split("/");
    SECTIONS.forEach(
      ([, , ...views], index) => (links[index].ariaCurrent = views.includes(view) ? "page" : null),
    );
    menu.ariaExpanded = "false";
  }

  markCurrent();
  addEventListener("hashchange", markCurrent, { signal });
  void poll(signal, REFRESH_MS, async () => {
    // Most routes answer a wrong admin token as if there were none. This one refuses it, which ends the session.
    if (session.authentication === "admin-token" && token.get())
      await get("session", {}, signal).catch(() => null);
    const overview = await get("overview", {}, signal).catch(() => null);
    if (!overview) return patch(health, legend("bad", "Unreachable"));
    rates.record(overview);
    patch(health, overview.ready ? legend("good", "Ready") : legend("warn", "Not ready"));
    patch(attention, overview["attention-total"] > 0 && badge(count(overview["attention-total"]), "warn"));
  });

  const user = session.role ?? "Not signed in";
  return h(
    "aside",
    "sidebar",
    h(
      "header",
      "",
      h("a", { class: "brand", href: href("") }, h("img", { src: "console/logo.svg", alt: "" }), "weir"),
      menu,
    ),
    h("nav", { "aria-label": "Main" }, links),
    h(
      "footer",
      "stack",
      session.authentication !== "off" &&
        h(
          "div",
          "spread",
          h("span", "", user),
          button(token.get() ? "Sign out" : "Sign in", switchUser, { style: "small" }),
        ),
      h(
        "div",
        "spread",
        h("div", "", health, h("small", "", `${session.mode} · ${session.version}`)),
        iconButton("theme", "Switch theme", switchTheme),
      ),
    ),
  );
}
