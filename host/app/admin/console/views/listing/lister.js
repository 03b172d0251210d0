// The lister in use, and the choice of another.

import { call, classPath, get, isStale, sendJson } from "../../lib/api.js";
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
 * @param {Filter | null} chosen Null for the lister of the configuration file.
 * @param {() => Promise<void>} refresh Shows the lister in use again. */
async function switchTo(name, chosen, refresh) {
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
    const now = await request.catch(async (error) => {
      if (isStale(error)) await refresh();
      return explainStale("lister")(error);
    });
    go(location.hash);
    const { summary, undo } = now.listings ?? {};
    const parts = [`Topics are listed by ${now.class}`, summary, undo && `to undo that, run ${undo}`];
    return { lasting: parts.filter(Boolean).join("; ") };
  });
}

/** @param {Filter} active
 * @param {Extension[]} extensions
 * @param {() => Promise<void>} refresh */
function chooser(active, extensions, refresh) {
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
    () => switchTo(choice.value, settings.read(), refresh),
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
  const details = isRegistered ? await call("GET", classPath(lister.class), {}, { signal }) : undefined;
  return { lister, extensions, details, own: details?.["overridden-by"]?.find((use) => use.lister)?.config };
}

/** @param {Page} page */
export async function listerCard({ session, signal }) {
  const mayChange = session.superuser && !session["read-only"];
  const [origin, summary, footer] = [h("span"), h("div"), h("div")];

  /** @param {Awaited<ReturnType<typeof load>>} state */
  function show({ lister, details, own }) {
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
    const reset = () => switchTo(lister.configured, null, refresh);
    fill(
      footer,
      mayChange && lister.origin !== "file" && actionForm(reset, null, submit("Return to the default", "")),
    );
  }

  /** The chooser keeps its input. */
  async function refresh() {
    show(await load(signal));
  }

  const first = await load(signal);
  show(first);
  const active = { class: first.lister.class, config: first.own };
  return card(
    "Lister in use",
    origin,
    padded(summary, mayChange && chooser(active, first.extensions, refresh), footer),
  );
}
