// The changes of a binding, with rollback and the rewind that follows it.

import { call, get } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { plural, shortTopic, time } from "../../lib/format.js";
import { go, href, remember, targetOf } from "../../lib/links.js";
import { lacksToken } from "../../lib/session.js";
import { describeTarget } from "../../ui/chain.js";
import { author, badge, card, empty, facts, heading, needsToken, notice, padded } from "../../ui/content.js";
import { actionForm, button, submit } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { localList, table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { rewind } from "../../ui/rewind.js";
import { addressedTarget, bindingSummary, bindingTabs, findBinding, isStale, revisionOf } from "./stored.js";
import { targetEditor } from "./target.js";

const REFRESH_MS = 10_000;

/** @param {Rollback["rewinds"][0]} subscription */
function retention({ position, missing }) {
  const parts = missing.map((text) => h("small", "", text));
  if (!position) return [badge("not retained", "bad"), parts];
  if (position === "earliest") return [badge("start unknown", "warn"), parts];
  return missing.length ? [badge("may be incomplete", "warn"), parts] : badge("retained", "good");
}

/** @param {Page} page
 * @param {Rollback} rollback */
function rewindList(page, { rewinds }) {
  const identify = (/** @type {Rollback["rewinds"][0]} */ row) => `${row.topic} ${row.subscription}`;
  // A search in the result of an earlier rollback must not hide subscriptions of this one.
  remember(page, { search: "", page: "" });
  const list = localList(page, {
    noun: "subscriptions",
    text: identify,
    none: () => null,
    render: (rows) =>
      table(rows, identify, [
        ["Subscription", (row) => row.subscription],
        ["Topic", (row) => shortTopic(row.topic)],
        ["Messages", (row) => retention(row)],
        [
          "Action",
          (row) =>
            row.position ? button("Rewind", () => rewind(row, row.position), { style: "small" }) : "–",
          "fit",
        ],
      ]),
  });
  list.show(rewinds);
  return list;
}

/** @param {Page} page
 * @param {Rollback} rollback */
const rollbackCard = (page, rollback) =>
  card(
    "Rolled back",
    null,
    padded(
      h(
        "p",
        "",
        `Messages that were rejected since ${time(rollback.since)} stay acknowledged. `,
        rollback.rewinds.length
          ? "Rewind a subscription to evaluate them again."
          : "There is no Pulsar subscription to rewind.",
      ),
      rollback["may-reveal"] &&
        notice("warn", "A required binding is affected, so a rewind could reveal hidden data."),
      rollback.unconfirmed && notice("warn", "Do not rewind until every instance has the rollback."),
      rollback.warnings.map((warning) => notice("warn", warning)),
      rollback.resets.map(({ command }) => h("code", "command", command)),
    ),
    rollback.rewinds.length > 0 && rewindList(page, rollback),
  );

/** Undoes a change and all later ones.
 * @param {{ target: Target, active: Binding | undefined, change: BindingChange, later: number }} request
 * @param {(result: Rollback) => void} report */
function rollBack({ target, active, change, later }, report) {
  const undone = `change ${change.number}${later ? ` and ${plural(later, "later change")}` : ""}`;
  const body = [
    h("p", "", `This undoes ${undone}, and applies at once to ${describeTarget(target)}.`),
    facts({ Active: bindingSummary(active), Afterwards: bindingSummary(change.before) }),
  ];
  confirm({ title: "Roll back this binding?", body, label: "Roll back" }, async () => {
    const query = { ...target, to: String(change.number - 1), expect: revisionOf(active) };
    const result = await call("POST", "bindings/rollback", query).catch((cause) => {
      if (!isStale(cause)) throw cause;
      throw new Error("The binding has changed in the meantime. Cancel, and check its history first.", {
        cause,
      });
    });
    report(result);
    return "Binding rolled back";
  });
}

/** @param {BindingChange} change */
const kindOf = ({ before, after }) => (!after ? "deleted" : before ? "replaced" : "created");

/** @param {Page} page
 * @param {Target} target
 * @param {(result: Rollback) => void} report */
async function changes(page, target, report) {
  // In this order, a change between the two requests makes a rollback fail, instead of being undone unseen.
  const active = await findBinding(target);
  const all = (await get("bindings/history", target, page.signal)).reverse();
  const isFixed = active?.origin === "file";
  const rollBackButton = (/** @type {BindingChange} */ change) =>
    button("Roll back", () => rollBack({ target, active, change, later: all.indexOf(change) }, report), {
      style: "small",
    });
  return [
    isFixed && notice("plain", "This binding is in the configuration file. Roll it back there."),
    all.length
      ? card(
          "Changes",
          "Newest first",
          table(all, ({ number }) => String(number), [
            ["Change", (row) => [`${row.number} · ${kindOf(row)}`, h("small", "", time(row.time))], "fit"],
            ["By", author],
            ["Before", (row) => bindingSummary(row.before)],
            ["After", (row) => bindingSummary(row.after)],
            !page.session["read-only"] && !isFixed && ["Action", rollBackButton, "fit"],
          ]),
        )
      : empty(
          "history",
          "No recorded changes",
          "A change appears here when this binding is saved or deleted.",
        ),
  ];
}

/** Asks for a target, because a deleted binding is in no list.
 * @param {Page} page */
function targetForm(page) {
  const target = targetEditor(page.params, false);
  const form = actionForm(
    () => go(href(page.path, targetOf(target.read()))),
    target.node,
    submit("Show history"),
  );
  return h("div", "columns", card("Target", null, padded(form)));
}

/** @param {Page} page */
export function historyView(page) {
  const target = addressedTarget(page);
  const title = heading(
    "Binding history",
    target ? `For ${describeTarget(target)}.` : "A deleted binding keeps its history, and can be restored.",
  );
  if (lacksToken(page.session)) return [title, needsToken("see a binding's history")];
  if (!target) return [title, targetForm(page)];
  const outcome = h("div");

  /** @param {Rollback} result */
  function report(result) {
    fill(outcome, rollbackCard(page, result));
    // Closing the dialog scrolls to the button that opened it.
    requestAnimationFrame(() => outcome.scrollIntoView({ block: "nearest" }));
  }

  return [
    title,
    bindingTabs(page, target),
    outcome,
    live(page, () => changes(page, target, report), REFRESH_MS),
  ];
}
