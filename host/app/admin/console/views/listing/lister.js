// The lister in use, and the choice of another.

import { get, isStale, post, revisionOf } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { go, href } from "../../lib/links.js";
import { configSummary } from "../../ui/chain.js";
import { settingsEditor } from "../../ui/class-settings.js";
import { card, facts, link, padded } from "../../ui/content.js";
import { actionForm, field, select, submit } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { listingEffects } from "../../ui/effects.js";

/** The lister that the card shows. If it has changed, the card shows the new one, and the chooser keeps its input.
 * @typedef {{ revision: () => string, refreshIfStale: (error: unknown) => Promise<never> }} Shown */

/** Previews a switch, and asks.
 * @param {string} name
 * @param {Filter | null} chosen Null for the lister of the configuration file.
 * @param {Shown} shown */
async function switchTo(name, chosen, shown) {
  const preview = await post("listing/diff", { expect: shown.revision() }, chosen).catch(
    shown.refreshIfStale,
  );
  const expect = preview.revision;
  const body = [
    h("p", "", "It applies at once to all clients. Pattern consumers leave the topics that they lose."),
    facts({ Configuration: configSummary(chosen?.config, "whole") }),
    listingEffects(preview),
  ];
  confirm({ title: `Use the lister ${name}?`, body, label: "Switch", style: "primary" }, async (change) => {
    const request = chosen
      ? change("PUT listing/lister", { expect }, chosen)
      : change("DELETE listing/lister", { expect });
    const now = await request.catch(shown.refreshIfStale);
    go(location.hash);
    const { summary, undo } = now.listings ?? {};
    const parts = [`Topics are listed by ${now.class}`, summary, undo && `to undo that, run ${undo}`];
    return { lasting: parts.filter(Boolean).join("; ") };
  });
}

/** @param {Filter} active
 * @param {Extension[]} extensions
 * @param {Shown} shown */
function chooser(active, extensions, shown) {
  const listers = extensions.filter(
    (it) => it.kinds.includes("lister") && !it.scope && !it.class.includes("@"),
  );
  const choice = select(
    listers.map((it) => [it.class]),
    { value: listers.find((it) => it.class === active.class)?.class, onchange: configure },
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
    () => switchTo(choice.value, settings.read(), shown),
    [field("Lister class", choice), body],
    submit("Use this lister"),
  );
  return h("details", "", h("summary", "", "Choose another lister"), form);
}

/** @param {AbortSignal} signal */
async function load(signal) {
  const [lister, extensions] = await Promise.all([
    get("listing/lister", {}, signal),
    get("extensions", {}, signal),
  ]);
  const isRegistered = extensions.some((it) => it.class === lister.class && !it.scope);
  /** @type {Extension | undefined} */
  const details = isRegistered ? await get("extensions/{class}", { class: lister.class }, signal) : undefined;
  return { lister, extensions, details, own: details?.["overridden-by"]?.find((use) => use.lister)?.config };
}

/** @param {Page} page */
export async function listerCard({ session, signal }) {
  const mayChange = session.superuser && !session["read-only"];
  const [origin, summary, footer] = [h("span"), h("div"), h("div")];
  let revision = "none";
  /** @type {Shown} */
  const shown = {
    revision: () => revision,
    async refreshIfStale(error) {
      if (isStale(error)) show(await load(signal));
      throw error;
    },
  };

  /** @param {Awaited<ReturnType<typeof load>>} state */
  function show({ lister, details, own }) {
    revision = revisionOf(lister);
    fill(
      origin,
      lister.origin === "file" ? "From the configuration file" : `Instead of ${lister.configured}`,
    );
    fill(
      summary,
      facts({
        Class: details
          ? link(lister.class, href("extension", { class: lister.class }))
          : `${lister.class} (not registered)`,
        [own === undefined ? "The class's configuration" : "Its own configuration"]: configSummary(
          own ?? details?.config,
          "whole",
        ),
      }),
    );
    const reset = () => switchTo(lister.configured, null, shown);
    fill(
      footer,
      mayChange && lister.origin !== "file" && actionForm(reset, null, submit("Return to the default", "")),
    );
  }

  const first = await load(signal);
  show(first);
  const active = { class: first.lister.class, config: first.own };
  return card(
    "Lister in use",
    origin,
    padded(summary, mayChange && chooser(active, first.extensions, shown), footer),
  );
}
