// The rewinds that bring back what an undone change has rejected.

import { fill, h } from "../lib/dom.js";
import { shortTopic, time } from "../lib/format.js";
import { remember } from "../lib/links.js";
import { badge, card, failure, notice, padded } from "./content.js";
import { button } from "./controls.js";
import { localList, table } from "./lists.js";
import { loading } from "./live.js";
import { rewind } from "./rewind.js";

/** @param {Rollback["rewinds"][0]} subscription */
function retention({ position, missing, busy }) {
  const advice = busy ? ["Stop its consumers first, or they can undo the rewind."] : [];
  const parts = [...missing, ...advice].map((text) => h("small", "", text));
  if (!position) return [badge("not retained", "bad"), parts];
  if (position === "earliest") return [badge("start unknown", "warn"), parts];
  return [missing.length ? badge("may be incomplete", "warn") : badge("retained", "good"), parts];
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
        `Messages that were rejected ${rollback.since ? `since ${time(rollback.since)}` : "meanwhile"} stay acknowledged. `,
        rollback.rewinds.length
          ? "Rewind a subscription to evaluate them again."
          : "There is no Pulsar subscription to rewind.",
      ),
      rollback["may-reveal"] &&
        notice("warn", "A required binding is affected, so a rewind could reveal hidden data."),
      rollback.unconfirmed && notice("warn", "Do not rewind until every instance has the rollback."),
      rollback.warnings.map((warning) => notice("warn", warning)),
      [...rollback.commands, ...rollback.resets.map((reset) => reset.command)].map((command) =>
        h("code", "command", command),
      ),
    ),
    rollback.rewinds.length > 0 && rewindList(page, rollback),
  );

/** Returns the place where a view shows the result of a rollback. It must be outside live regions.
 * @param {Page} page
 * @param {boolean} hasVerdicts False for a lister, whose rollback leaves nothing to rewind. */
export function recoveryPanel(page, hasVerdicts = true) {
  const node = h("div");

  /** @param {Rollback} result */
  function show(result) {
    fill(node, hasVerdicts ? rollbackCard(page, result) : result.warnings.map((it) => notice("warn", it)));
    // Closing the dialog scrolls to the button that opened it.
    requestAnimationFrame(() => node.scrollIntoView({ block: "nearest" }));
  }

  /** Returns a button that shows the result of an earlier rollback again.
   * @param {() => Promise<Rollback>} repeat Must change nothing. */
  const showAgain = (repeat) =>
    hasVerdicts &&
    button(
      "Show rewind",
      () => {
        fill(node, loading());
        repeat().then(show, (error) => fill(node, failure(error)));
      },
      { style: "small" },
    );

  return { node, show, showAgain };
}

/** @typedef {ReturnType<typeof recoveryPanel>} RecoveryPanel */
