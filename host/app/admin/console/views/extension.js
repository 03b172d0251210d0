// One extension, with a tab for each aspect.

import { get } from "../lib/api.js";
import { href } from "../lib/links.js";
import { isViewer, lacksToken } from "../lib/session.js";
import { heading, link, needsContent, needsToken, notice, tabs } from "../ui/content.js";
import { live } from "../ui/live.js";
import { recoveryPanel } from "../ui/recovery.js";
import { candidateTab } from "./extension/candidate.js";
import { isStep } from "./extension/changes.js";
import { configTab } from "./extension/config.js";
import { logsTab } from "./extension/logs.js";
import { describeKind, listerInUse, statusTab } from "./extension/status.js";
import { dropZone } from "./extension/upload.js";

/** @param {Page} page */
export async function extensionView(page) {
  const { class: name, scope, tab = "status" } = page.params;
  if (!name) throw new Error("The address names no class.");
  /** @returns {Promise<Extension>} */
  const load = () => get("extensions/{class}", { class: name, scope });
  const extension = await load();
  const title = heading(
    name,
    describeKind(extension),
    scope
      ? link("Show group", href("groups", { search: scope }), "button")
      : isStep(extension) && link("Show bindings", href("bindings", { search: name }), "button"),
  );
  const panel = recoveryPanel(page, isStep(extension));
  const status = () =>
    live(page, async () => statusTab(page, ...(await Promise.all([load(), listerInUse(page)])), panel));
  if (!extension.counts) {
    return [
      title,
      notice(
        "plain",
        "This class is installed for all tenants. You can use it, but only a superuser can change it or see its statistics.",
      ),
      status(),
    ];
  }
  if (scope) return [title, status()];

  function content() {
    if (tab === "config") return configTab(page, extension, panel);
    if (tab === "logs" && lacksToken(page.session)) return needsToken("read the log");
    if (tab === "logs") return isViewer(page.session) ? needsContent("logs") : logsTab(page, name);
    // Listings cannot be compared message by message.
    const shadow = tab === "candidate" && isStep(extension);
    const upload =
      extension.form === "component" && dropZone(page, { name, shadow, isLister: !isStep(extension) });
    return [shadow ? live(page, async () => candidateTab(page, await load())) : status(), upload];
  }

  const labels = {
    status: "Status",
    config: "Configuration",
    ...(isStep(extension) && { candidate: "Candidate" }),
    ...(!isViewer(page.session) && { logs: "Logs" }),
  };
  return [
    title,
    tabs(labels, tab, (to) => href("extension", { class: name, tab: to })),
    panel.node,
    await content(),
  ];
}
