// The lister in use, and the choice of another.

import { call, classPath, get, sendJson } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { go, href } from "../../lib/links.js";
import { configSummary } from "../../ui/chain.js";
import { settingsEditor } from "../../ui/class-settings.js";
import { card, facts, link, padded } from "../../ui/content.js";
import { actionForm, field, select, submit } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { listingEffects } from "../../ui/effects.js";
import { explainStale } from "../extension/changes.js";

/** Previews a switch, and asks.
 * @param {string} name
 * @param {Filter | null} chosen Null for the lister of the configuration file. */
async function switchTo(name, chosen) {
  const preview = await sendJson("POST", "listing/diff", chosen);
  const expect = preview.revision;
  const body = [
    h("p", "", "It applies at once to all clients. Pattern consumers leave the topics that they lose."),
    facts({ Configuration: configSummary(chosen?.config, "whole") }),
    listingEffects(preview),
  ];
  confirm({ title: `Use the lister ${name}?`, body, label: "Switch", style: "primary" }, async () => {
    const request = chosen
      ? sendJson("PUT", "listing/lister", chosen, { expect })
      : call("DELETE", "listing/lister", { expect });
    /** @type {Lister} */
    const now = await request.catch(explainStale("lister"));
    go(location.hash);
    const { summary, undo } = now.listings ?? {};
    const parts = [`Topics are listed by ${now.class}`, summary, undo && `to undo that, run ${undo}`];
    return { lasting: parts.filter(Boolean).join("; ") };
  });
}

/** @param {Filter} active
 * @param {Extension[]} extensions */
function chooser(active, extensions) {
  const listers = extensions.filter(
    (it) => it.kinds.includes("lister") && !it.scope && !it.class.includes("@"),
  );
  const choice = select(
    listers.map((it) => [it.class]),
    { value: active.class, onchange: configure },
  );
  const body = h("div");
  /** @type {Editor<Filter>} */
  let settings;

  function configure() {
    const chosen = choice.value === active.class ? active : { class: choice.value };
    const extension = listers.find((it) => it.class === chosen.class);
    settings = settingsEditor(chosen, extension, "this choice");
    fill(body, settings.node);
  }

  configure();
  const form = actionForm(
    () => switchTo(choice.value, settings.read()),
    [field("Lister class", choice), body],
    submit("Use this lister"),
  );
  return h("details", "", h("summary", "", "Choose another lister"), form);
}

/** @param {Page} page */
export async function listerCard({ session, signal }) {
  const [lister, extensions] = await Promise.all([
    get("listing/lister", {}, signal),
    get("extensions", {}, signal),
  ]);
  const isRegistered = extensions.some((it) => it.class === lister.class && !it.scope);
  /** @type {Extension | undefined} */
  const details = isRegistered ? await call("GET", classPath(lister.class), {}, { signal }) : undefined;
  const own = details?.["overridden-by"]?.find((use) => use.lister)?.config;
  const mayChange = session.superuser && !session["read-only"];
  const reset = () => switchTo(lister.configured, null);
  return card(
    "Lister in use",
    lister.origin === "file" ? "From the configuration file" : `Instead of ${lister.configured}`,
    padded(
      facts({
        Class: isRegistered
          ? link(lister.class, href("extension", { class: lister.class }))
          : `${lister.class} (not registered)`,
        [own === undefined ? "The class's configuration" : "Its own configuration"]: configSummary(
          own ?? details?.config,
          "whole",
        ),
      }),
      mayChange && chooser({ class: lister.class, config: own }, extensions),
      mayChange && lister.origin !== "file" && actionForm(reset, null, submit("Return to the default", "")),
    ),
  );
}
