// The changes of a binding, with rollback and recovery.

import { get, post, revisionOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { plural, time } from "../../lib/format.js";
import { targetOf } from "../../lib/links.js";
import { lacksToken } from "../../lib/session.js";
import { author, card, empty, facts, heading, needsToken, notice } from "../../ui/content.js";
import { button } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { changePreview } from "../../ui/effects.js";
import { table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { recoveryChoice, recoveryPanel } from "../../ui/recovery.js";
import { lookupForm } from "./lookup.js";
import {
  addressedTarget,
  bindingSummary,
  bindingTabs,
  describeIdentity,
  findBinding,
  isSameBinding,
} from "./stored.js";

const REFRESH_MS = 10_000;

/** Undoes a change and all later ones.
 * @param {{ target: Target, active: Binding | undefined, change: BindingChange, later: number }} request
 * @param {(result: Rollback) => void} report */
function rollBack({ target, active, change, later }, report) {
  const undone = `change ${change.number}${later ? ` and ${plural(later, "later change")}` : ""}`;
  const recover = recoveryChoice();
  const body = [
    h("p", "", `This undoes ${undone}, and applies at once.`),
    facts({ Active: bindingSummary(active), Afterwards: bindingSummary(change.before) }),
    change.before
      ? changePreview({ bindings: [change.before] })
      : active && changePreview({ remove: [targetOf(active)] }),
    recover.node,
  ];
  confirm({ title: "Roll back this binding?", body, label: "Roll back" }, async (send) => {
    const params = { ...target, to: String(change.number - 1), expect: revisionOf(active) };
    report(await send("POST bindings/rollback", { ...params, recover: recover.read() }));
    return "Binding rolled back";
  });
}

/** @param {BindingChange} change */
const kindOf = ({ before, after, restores }) =>
  restores !== undefined ? "rolled back" : !after ? "deleted" : before ? "replaced" : "created";

/** @param {Page} page
 * @param {Target} target
 * @param {import("../../ui/recovery.js").RecoveryPanel} panel */
async function changes(page, target, panel) {
  // In this order, a change between the two requests makes a rollback fail, instead of being undone unseen.
  const active = await findBinding(target);
  const all = (await get("bindings/history", target, page.signal)).reverse();
  const isFixed = active?.origin === "file";
  const rollBackButton = (/** @type {BindingChange} */ change) =>
    button("Roll back", () => rollBack({ target, active, change, later: all.indexOf(change) }, panel.show), {
      style: "small",
    });
  const mayChange = !page.session["read-only"] && !isFixed;
  const [last] = all;
  // With a binding that has changed since, `expect` could make the request a second rollback.
  const isRolledBack = last?.restores !== undefined && isSameBinding(last.after, active);
  const showAgain = () =>
    post("bindings/rollback", {
      ...target,
      to: String(last.restores),
      "for-rewind": true,
      expect: revisionOf(active),
    });
  return [
    isFixed && notice("plain", "This binding is in the configuration file. Roll it back there."),
    all.length
      ? card(
          "Changes",
          ["Newest first", mayChange && isRolledBack && panel.showAgain(showAgain)],
          table(all, ({ number }) => String(number), [
            ["Change", (row) => [`${row.number} · ${kindOf(row)}`, h("small", "", time(row.time))], "fit"],
            ["By", author],
            ["Before", (row) => bindingSummary(row.before)],
            ["After", (row) => bindingSummary(row.after)],
            mayChange && ["Action", rollBackButton, "fit"],
          ]),
        )
      : empty(
          "history",
          "No recorded changes",
          "A change appears here when this binding is saved or deleted.",
        ),
  ];
}

/** @param {Page} page */
export function historyView(page) {
  const target = addressedTarget(page);
  const title = heading(
    "Binding history",
    target ? `For ${describeIdentity(target)}.` : "A deleted binding keeps its history, and can be restored.",
  );
  if (lacksToken(page.session)) return [title, needsToken("see a binding's history")];
  if (!target) return [title, lookupForm(page)];
  const panel = recoveryPanel(page);
  return [
    title,
    bindingTabs(page, target),
    panel.node,
    live(page, () => changes(page, target, panel), REFRESH_MS),
  ];
}
