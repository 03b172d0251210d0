// The configuration of a class.

import { get, isInvalid, post, revisionOf, schemaOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { keepDraft, keptForm, takeDraft } from "../../lib/draft.js";
import { time } from "../../lib/format.js";
import { isSameJson } from "../../lib/json.js";
import { go } from "../../lib/links.js";
import { isViewer, lacksToken } from "../../lib/session.js";
import { configSummary } from "../../ui/chain.js";
import { badge, card, draftNotice, facts, needsToken, notice, padded } from "../../ui/content.js";
import { actionForm, button, submit } from "../../ui/controls.js";
import { confirm, stateFor } from "../../ui/dialogs.js";
import { TIMEOUT_SECONDS, noPreview, pendingPreview, previewFindings } from "../../ui/effects.js";
import { live } from "../../ui/live.js";
import { recoveryChoice } from "../../ui/recovery.js";
import { configEditor } from "../../ui/schema-form.js";
import { configBlock, isStep } from "./changes.js";

/** @typedef {import("../../ui/recovery.js").RecoveryPanel} RecoveryPanel */

/** Names the uses to which the configuration of the class does not apply.
 * @param {Extension} extension */
const overrides = ({ "overridden-by": uses = [] }) =>
  uses.length > 0 &&
  notice(
    "warn",
    "These have their own configuration, so that of the class does not apply to them:",
    uses.map(({ user, config }) => h("div", "row", user, configSummary(config))),
  );

/** @param {string} name
 * @param {unknown} config */
async function previewConfig(name, config) {
  const query = { tenant: name.split("@")[1], timeout: TIMEOUT_SECONDS };
  return (await post("manifest/diff", query, { extensions: [{ class: name, config }] })).preview;
}

/** @typedef {{ config: unknown, base: unknown }} Edit `base` is the configuration from which it started. */

/** @param {HTMLElement} form
 * @param {string} name
 * @param {Edit} edit */
async function save(form, name, { config, base }) {
  // The revision is read first, so that a change during the preview makes the save fail.
  const now = await get("extensions/{class}", { class: name });
  const findings = await previewConfig(name, config).then(
    (preview) => preview && previewFindings(preview),
    (error) => {
      if (isInvalid(error)) throw error;
      return noPreview(error);
    },
  );
  if (!form.isConnected) return;
  const isConflict = ![base, config].some((known) => isSameJson(known ?? {}, now.config ?? {}));
  const body = [
    isConflict &&
      notice(
        "bad",
        "This configuration was changed after you opened the form. Yours would undo that change.",
      ),
    h("p", "", "It applies at once."),
    facts({ Active: configBlock(now.config), Afterwards: configBlock(config) }),
    overrides(now),
    findings,
  ];
  const answer = isConflict ? { label: "Replace it with mine" } : { label: "Save", style: "primary" };
  confirm({ title: `Configure ${name}?`, body, ...answer }, async (change) => {
    await change("PUT extensions/{class}/config", { class: name, expect: revisionOf(now) }, config);
    go(location.hash);
    return "Configuration saved";
  });
}

/** @param {string} name */
async function reset(name) {
  const title = `Reset the configuration of ${name}?`;
  const now = await stateFor(title, get("extensions/{class}", { class: name }));
  if (!now) return;
  const body = [
    h("p", "", "The class gets an empty configuration at once. This one is deleted:"),
    configBlock(now.config),
    overrides(now),
    pendingPreview(previewConfig(name, {})),
  ];
  confirm({ title, body, label: "Reset" }, async (change) => {
    await change("DELETE extensions/{class}/config", { class: name, expect: revisionOf(now) });
    go(location.hash);
    return "Configuration reset";
  });
}

/** @param {Extension} extension
 * @param {ReplacedConfig} replaced */
const restoring = (extension, { sha256 }) => ({
  class: extension.class,
  config: true,
  to: sha256,
  expect: revisionOf(extension),
});

/** @param {Extension} extension
 * @param {ReplacedConfig} replaced */
function rollBack(extension, replaced) {
  const recover = recoveryChoice(isStep(extension));
  const body = [
    h("p", "", "It applies at once, and the version stays."),
    facts({ Active: configBlock(extension.config), Afterwards: configBlock(replaced.config) }),
    overrides(extension),
    pendingPreview(previewConfig(extension.class, replaced.config)),
    recover.node,
  ];
  confirm(
    { title: `Roll back the configuration of ${extension.class}?`, body, label: "Roll back" },
    async (change) => {
      rolledBack = await change("POST extensions/{class}/rollback", {
        ...restoring(extension, replaced),
        recover: recover.read(),
      });
      go(location.hash);
      return "Configuration rolled back";
    },
  );
}

/** The result of a rollback, until the tab has been loaded again with the restored configuration.
 * @type {Rollback | undefined} */
let rolledBack;

/** @param {Extension} extension
 * @param {RecoveryPanel} panel */
function previousCard(extension, panel) {
  const history = extension["config-history"] ?? [];
  if (!history.length) return null;
  const active = history.find(({ state }) => state === "active");
  const previous = history.find(({ state }) => state === "earlier");
  const block = (/** @type {ReplacedConfig} */ replaced) => [
    h(
      "div",
      "row",
      `${replaced.sha256.slice(0, 8)}, replaced at ${time(replaced.until)}`,
      replaced.state === "undone" && badge("undone", "warn"),
      button(replaced === previous ? "Roll back" : "Restore", () => rollBack(extension, replaced), {
        style: "small",
      }),
    ),
    configBlock(replaced.config),
  ];
  return card(
    "Previous configurations",
    active && panel.showAgain(() => post("extensions/{class}/rollback", restoring(extension, active))),
    padded(
      active && h("p", "", "The last change has been undone."),
      history.filter((replaced) => replaced !== active).flatMap(block),
    ),
  );
}

/** @param {Page} page
 * @param {Extension} extension
 * @param {Schema} schema */
function settingsForm(page, { class: name, config, "config-set-by": origin }, schema) {
  /** @type {Edit | undefined} */
  const draft = takeDraft(page);
  const editor = configEditor(schema, draft?.config ?? config);
  const read = () => ({ config: editor.read(), base: draft ? draft.base : config });
  /** @type {HTMLElement} */
  const form = actionForm(
    () => save(form, name, read()),
    [draft && draftNotice(), editor.node],
    origin === "rest" && button("Reset", () => reset(name), { style: "danger" }),
    submit("Save configuration"),
  );
  keepDraft(page, form, read, !!draft);
  return form;
}

/** @param {Page} page
 * @param {Extension} extension
 * @param {RecoveryPanel} panel */
export async function configTab(page, extension, panel) {
  if (lacksToken(page.session)) return needsToken("see and edit the configuration");
  const schema = await schemaOf(extension.class);
  const isFromFile = extension["config-set-by"] === "file";
  const isFixed = isFromFile || isViewer(page.session);
  if (rolledBack) panel.show(rolledBack);
  rolledBack = undefined;
  return [
    overrides(extension),
    h(
      "div",
      "columns settings",
      card(
        "Settings",
        isFromFile && "From the configuration file; change it there",
        padded(
          isFixed
            ? configBlock(extension.config)
            : keptForm(page, (own) => settingsForm(own, extension, schema)),
        ),
      ),
      card("Schema", null, padded(configBlock(schema))),
    ),
    !isFixed &&
      live(page, async () =>
        previousCard(await get("extensions/{class}", { class: extension.class }), panel),
      ),
  ];
}
