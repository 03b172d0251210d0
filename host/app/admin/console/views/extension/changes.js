// The dialogs that promote, roll back or remove an extension. Each shows what weir has found in a dry run, and its
// confirmation applies only to the state that the page has shown.

import { post, revisionOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { buildLabel } from "../../lib/format.js";
import { pretty } from "../../lib/json.js";
import { go, href } from "../../lib/links.js";
import { code, facts, notice } from "../../ui/content.js";
import { checkbox } from "../../ui/controls.js";
import { confirm, stateFor } from "../../ui/dialogs.js";
import { listingEffects } from "../../ui/effects.js";
import { recoveryChoice } from "../../ui/recovery.js";

/** @typedef {import("../../ui/recovery.js").RecoveryPanel} RecoveryPanel */

/** Returns whether a class can be in a binding.
 * @param {Extension} extension */
export const isStep = ({ kinds }) => kinds.some((kind) => kind !== "lister");

/** @param {unknown} config */
export const configBlock = (config) => h("pre", "", pretty(config ?? {}));

/** @param {Extension} extension
 * @param {{ action: "promote" | "remove" | "rollback", title: string, label: string, style?: string, text: Child, choice?: Child }} question
 * @param {(change: Change, params: { class: string, force: boolean, expect: string }) => Promise<string>} send */
async function ask(extension, { action, text, choice, ...question }, send) {
  const { class: name, scope } = extension;
  const request = post("extensions/{class}/preview", { class: name, change: action, scope });
  const preview = await stateFor(question.title, request);
  if (!preview) return;
  const { version, "version-before": before, obstacle } = preview;
  const force = checkbox("Do it anyway");
  const body = [
    h("p", "", text),
    version &&
      facts({
        Version: version === before ? [code(version), " stays"] : [code(version), " replaces ", code(before)],
        "Configuration afterwards": preview["changes-config"] ? configBlock(preview.config) : "Unchanged",
      }),
    preview.listings && listingEffects(preview.listings),
    [...preview.warnings, obstacle].map((warning) => warning && notice("warn", warning)),
    choice,
    obstacle && force.node,
  ];
  confirm({ ...question, body }, (change) =>
    send(change, { class: name, force: force.read(), expect: revisionOf(extension) }),
  );
}

/** @param {Extension} extension
 * @param {string} comparison */
export function promote(extension, comparison) {
  const text = `The candidate becomes active at once. ${comparison}`;
  const question = {
    action: /** @type {const} */ ("promote"),
    title: "Promote the candidate?",
    label: "Promote",
    style: "primary",
    text,
  };
  return ask(extension, question, async (change, params) => {
    const { reconfigured } = await change("POST extensions/{class}/promote", params);
    go(href("extension", { class: extension.class }));
    return `Candidate promoted${reconfigured ? ", with its configuration" : ""}`;
  });
}

/** @param {Extension} extension
 * @param {RecoveryPanel} panel */
export function rollBack(extension, panel) {
  const recover = recoveryChoice(isStep(extension));
  const question = {
    action: /** @type {const} */ ("rollback"),
    title: `Roll back ${extension.class}?`,
    label: "Roll back",
    text: "It applies at once.",
    choice: recover.node,
  };
  return ask(extension, question, async (change, params) => {
    const result = await change("POST extensions/{class}/rollback", { ...params, recover: recover.read() });
    panel.show(result);
    return `Rolled back to ${buildLabel(result)}${result["configuration-too"] ? " and the previous configuration" : ""}`;
  });
}

/** @param {Extension} extension */
export function remove(extension) {
  const { class: name, scope, form } = extension;
  const again = form === "native" ? "put its file into the plugin directory" : "upload it";
  const text = scope
    ? `This removes the registration of ${scope}. Its running consumers register it again.`
    : `Its previous versions and its candidate are removed too. To use it again, ${again} again.`;
  return ask(
    extension,
    { action: "remove", title: `Remove ${name}?`, label: "Remove", text },
    async (change, params) => {
      await change("DELETE extensions/{class}", { ...params, scope });
      go(href("extensions"));
      return `${name} removed`;
    },
  );
}

/** @param {Extension} extension */
export function acceptRollback(extension) {
  const { class: name, "unaccepted-rollback": restored } = extension;
  const body = `A failed trial has restored this ${restored}. Subscriptions that may never have run with it are paused, and resume if you accept it.`;
  confirm({ title: `Accept the rollback of ${name}?`, body, label: "Accept" }, async (change) => {
    const params = { class: name, accept: true, expect: revisionOf(extension) };
    const active = await change("POST extensions/{class}/rollback", params);
    return `Accepted ${buildLabel(active)}`;
  });
}

/** @param {Extension} extension
 * @param {Build} candidate */
export function discard(extension, candidate) {
  const body = h(
    "p",
    "",
    "The candidate ",
    code(buildLabel(candidate)),
    " and its comparison are deleted. The active version stays.",
  );
  confirm({ title: "Discard the candidate?", body, label: "Discard" }, async (change) => {
    await change("DELETE extensions/{class}", {
      class: extension.class,
      shadow: true,
      expect: revisionOf(extension),
    });
    return "Candidate discarded";
  });
}
