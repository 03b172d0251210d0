// The recovery of what an undone change has rejected: the choice before a rollback, and the result after it.

import { fill, h } from "../lib/dom.js";
import { plural, shortTopic, time } from "../lib/format.js";
import { remember } from "../lib/links.js";
import { badge, card, failure, notice, padded } from "./content.js";
import { button, checkbox } from "./controls.js";
import { localList, table } from "./lists.js";
import { loading } from "./live.js";
import { rewind } from "./rewind.js";

/** Returns the choice of `recover` for the dialog of a rollback.
 * @param {boolean} hasVerdicts False for a lister, which rejects no messages. */
export function recoveryChoice(hasVerdicts = true) {
  const box = checkbox("Return the messages that Pulsar subscriptions have missed", hasVerdicts);
  const hint = "Their consumers reconnect. Messages whose acknowledgement weir has forgotten arrive twice.";
  return { node: hasVerdicts && h("div", "", box.node, h("small", "", hint)), read: box.read };
}

/** Whether consumers may undo what weir has done, or it has done nothing.
 * @param {Rewind} row */
const isOpen = (row) => !row["recovered-at"] && (!row.rewound || row.busy || row.problem !== null);

/** @param {Rewind} row */
function stateOf(row) {
  const { position, missing, rewound, returning, problem } = row;
  if (row["recovered-at"]) return badge(`returned at ${time(row["recovered-at"])}`, "good");
  if (!position) return missing.length ? badge("not retained", "bad") : badge("no messages yet");
  if (position === "earliest") return badge("start unknown", "warn");
  if (!rewound && problem) return badge("not returned", "bad");
  if (!rewound) return missing.length ? badge("may be incomplete", "warn") : badge("retained", "good");
  const text =
    returning === null
      ? "gets its missed messages back"
      : returning
        ? `gets ${plural(returning, "message")} back`
        : "has missed none";
  return isOpen(row) || missing.length
    ? badge(`${text}, but may be incomplete`, "warn")
    : badge(text, "good");
}

/** @param {Rewind} row */
const notesOf = ({ missing, rewound, busy, doubt, note, problem }) =>
  [
    doubt && `Messages may arrive twice, because ${doubt}.`,
    note,
    problem,
    ...missing,
    busy && rewound && "Acknowledgements of its consumers can undo this. Stop them, and rewind.",
  ].map((text) => text && h("small", "", text));

/** @param {Page} page
 * @param {Rollback} rollback
 * @param {() => void} redraw */
function rewindList(page, { rewinds }, redraw) {
  const identify = (/** @type {Rewind} */ row) => `${row.topic} ${row.subscription}`;
  /** @param {Rewind} row */
  const open = (row) =>
    rewind(page.session, row, row.position, row["mistake-time"], (result) => {
      Object.assign(row, result, { missing: [...row.missing, ...result.missing] });
      redraw();
    });
  const list = localList(page, {
    noun: "subscriptions",
    text: identify,
    none: () => null,
    render: (rows) =>
      table(rows, identify, [
        ["Subscription", (row) => row.subscription],
        ["Topic", (row) => shortTopic(row.topic)],
        ["Messages", (row) => [stateOf(row), notesOf(row)]],
        [
          "Action",
          (row) =>
            row.position && isOpen(row) ? button("Rewind", () => open(row), { style: "small" }) : "–",
          "fit",
        ],
      ]),
  });
  list.show(rewinds);
  return list;
}

/** @param {Rollback} rollback */
function summaryOf({ since, rewinds, resets, unchanged }) {
  const rejected = `Messages that were rejected ${since ? `since ${time(since)}` : "meanwhile"}`;
  if (resets.length && !rewinds.length)
    return `${rejected} stay consumed until their group's offset is reset.`;
  if (!rewinds.length) return "weir has found no subscription that has missed messages.";
  if (rewinds.some(isOpen))
    return `${rejected} stay acknowledged ${unchanged ? "unless a rewind has returned them" : "until a rewind returns them"}.`;
  return rewinds.some((row) => row["recovered-at"])
    ? `${rejected} were returned, up to the time in the list. For any that are missing since then, rewind on the topic's page.`
    : `${rejected} return as the list shows.`;
}

/** @param {Page} page
 * @param {Rollback} rollback
 * @param {() => void} redraw */
const rollbackCard = (page, rollback, redraw) =>
  card(
    "Rolled back",
    null,
    padded(
      h("p", "", summaryOf(rollback)),
      rollback["may-reveal"] &&
        notice(
          "warn",
          "The rollback returned nothing. A required binding is affected, so a rewind could reveal hidden data.",
        ),
      rollback.unconfirmed &&
        notice("warn", "The rollback returned nothing. Do not rewind until every instance has the rollback."),
      rollback.warnings.map((warning) => notice("warn", warning)),
      [...rollback.commands, ...rollback.resets.map((reset) => reset.command)].map((command) =>
        h("code", "command", command),
      ),
    ),
    rollback.rewinds.length > 0 && rewindList(page, rollback, redraw),
  );

/** Returns the place where a view shows the result of a rollback. It must be outside live regions.
 * @param {Page} page
 * @param {boolean} hasVerdicts False for a lister, whose rollback leaves nothing to rewind. */
export function recoveryPanel(page, hasVerdicts = true) {
  const node = h("div");

  /** @param {Rollback} result */
  function show(result) {
    // A search in the result of an earlier rollback must not hide subscriptions of this one.
    if (result.rewinds.length) remember(page, { search: "", page: "" });
    const draw = () =>
      fill(
        node,
        hasVerdicts ? rollbackCard(page, result, draw) : result.warnings.map((it) => notice("warn", it)),
      );
    draw();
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
