// The dialogs that promote, roll back or remove an extension. Each shows what weir has found in a dry run, and its
// confirmation applies only to the state of that run.

import { call, classPath, isStale } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { buildLabel } from "../../lib/format.js";
import { pretty } from "../../lib/json.js";
import { go, href } from "../../lib/links.js";
import { code, facts, failure, notice } from "../../ui/content.js";
import { checkbox } from "../../ui/controls.js";
import { confirm, dialog } from "../../ui/dialogs.js";
import { listingEffects } from "../../ui/effects.js";
import { recoveryChoice } from "../../ui/recovery.js";

/** @typedef {import("../../ui/recovery.js").RecoveryPanel} RecoveryPanel */

/** Words the error of a request with `expect`.
 * @param {string} subject */
export const explainStale = (subject) => (/** @type {unknown} */ cause) => {
  if (!isStale(cause)) throw cause;
  throw new Error(`The ${subject} has changed in the meantime. Nothing was done; check it first.`, { cause });
};

/** Returns whether a class can be in a binding.
 * @param {Extension} extension */
export const isStep = ({ kinds }) => kinds.some((kind) => kind !== "lister");

/** @param {unknown} config */
export const configBlock = (config) => h("pre", "", pretty(config ?? {}));

/** @param {Extension} extension
 * @param {{ change: string, title: string, label: string, style?: string, text: Child, choice?: Child }} question
 * @param {(query: Query) => Promise<string>} action */
async function ask({ class: name, scope }, { change, text, choice, ...question }, action) {
  /** @type {ClassPreview} */
  let preview;
  try {
    preview = await call("POST", `${classPath(name)}/preview`, { change, scope });
  } catch (error) {
    return void dialog(question.title, failure(error));
  }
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
  confirm({ ...question, body }, () =>
    action({ force: force.read(), expect: preview.revision }).catch(
      explainStale(change === "promote" ? "candidate" : "extension"),
    ),
  );
}

/** @param {Extension} extension
 * @param {string} comparison */
export function promote(extension, comparison) {
  const text = `The candidate becomes active at once. ${comparison}`;
  const question = {
    change: "promote",
    title: "Promote the candidate?",
    label: "Promote",
    style: "primary",
    text,
  };
  return ask(extension, question, async (query) => {
    const { reconfigured } = await call("POST", `${classPath(extension.class)}/promote`, query);
    go(href("extension", { class: extension.class }));
    return `Candidate promoted${reconfigured ? ", with its configuration" : ""}`;
  });
}

/** @param {Extension} extension
 * @param {RecoveryPanel} panel */
export function rollBack(extension, panel) {
  const recover = recoveryChoice(isStep(extension));
  const question = {
    change: "rollback",
    title: `Roll back ${extension.class}?`,
    label: "Roll back",
    text: "It applies at once.",
    choice: recover.node,
  };
  return ask(extension, question, async (query) => {
    const result = await call("POST", `${classPath(extension.class)}/rollback`, {
      ...query,
      recover: recover.read(),
    });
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
    { change: "remove", title: `Remove ${name}?`, label: "Remove", text },
    async (query) => {
      await call("DELETE", classPath(name), { ...query, scope });
      go(href("extensions"));
      return `${name} removed`;
    },
  );
}

/** @param {Extension} extension */
export function acceptRollback({ class: name, revision, "unaccepted-rollback": restored }) {
  const body = `A failed trial has restored this ${restored}. Subscriptions that may never have run with it are paused, and resume if you accept it.`;
  confirm({ title: `Accept the rollback of ${name}?`, body, label: "Accept" }, async () => {
    const query = { accept: true, expect: revision };
    const active = await call("POST", `${classPath(name)}/rollback`, query).catch(explainStale("extension"));
    return `Accepted ${buildLabel(active)}`;
  });
}

/** @param {Extension} extension
 * @param {Build} candidate */
export function discard({ class: name, revision }, candidate) {
  const body = h(
    "p",
    "",
    "The candidate ",
    code(buildLabel(candidate)),
    " and its comparison are deleted. The active version stays.",
  );
  confirm({ title: "Discard the candidate?", body, label: "Discard" }, async () => {
    await call("DELETE", classPath(name), { shadow: true, expect: revision }).catch(
      explainStale("candidate"),
    );
    return "Candidate discarded";
  });
}
