// Quarantined messages, with release and drop.

import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { count, plural, shortTopic, time } from "../../lib/format.js";
import { href, whyHref } from "../../lib/links.js";
import { isViewer } from "../../lib/session.js";
import { MAX_PER_KIND } from "../../ui/attention.js";
import { badge, card, code, empty, link, notice } from "../../ui/content.js";
import { button, queryForm } from "../../ui/controls.js";
import { confirm, dialog, stateFor } from "../../ui/dialogs.js";
import { PAGE_SIZE, table, wholeList } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { messageContent } from "../../ui/message.js";
import { topicFields } from "../../ui/pickers.js";

const REFRESH_MS = 5000;
/** The most that one request lists. */
const MAX_COUNTED = 1000;

const RELEASE = {
  route: /** @type {const} */ ("POST quarantine/release"),
  label: "Release",
  done: "Released",
  style: "primary",
  effect: "weir evaluates released messages again, and delivers those that pass.",
};
const GATEWAY_RELEASE = {
  ...RELEASE,
  effect: `${RELEASE.effect} Its consumers reconnect, and the messages stay listed until they have arrived.`,
};
const DROP = {
  route: /** @type {const} */ ("POST quarantine/drop"),
  label: "Drop",
  done: "Dropped",
  style: "destructive",
  effect:
    "Dropped messages are acknowledged permanently and are not delivered to it, unless it is rewound to them.",
};

/** @typedef {{ topic: string, subscription: string, id?: string }} Selected One message, or without an id all. */

/** @param {typeof RELEASE | typeof DROP} action
 * @param {Selected} selection */
async function ask({ route, label, done, style, effect }, { topic, subscription, id }) {
  const title = `${label} ${id ? `message ${id}` : "all quarantined messages"}?`;
  const selection = { topic, subscription, message: id };
  const found = await stateFor(title, get("quarantine/count", selection));
  if (!found) return;
  if (!found.messages)
    return void dialog(title, h("p", "", "No such message is left. It has been released or dropped."));
  const scope = `${found.more ? "only the first " : ""}${plural(found.messages, "message")} of the subscription ${subscription} of ${shortTopic(topic)}`;
  const body = `This affects ${scope}${id ? "" : ", and none that is quarantined from now on"}. ${effect}`;
  confirm({ title, body, label, style }, async (change) => {
    const { messages, warnings } = await change(route, { ...selection, all: !id, expect: found.revision });
    const text = `${done} ${plural(messages, "message")}`;
    return warnings?.length ? { lasting: [text, ...warnings].join("; ") } : text;
  });
}

/** @param {Session} session
 * @param {Selected} selection */
const actions = (session, selection) =>
  [session.mode === "gateway" ? GATEWAY_RELEASE : RELEASE, DROP].map((action) =>
    button(selection.id ? action.label : `${action.label} all`, () => ask(action, selection), {
      style: action === DROP ? "small danger" : "small",
      disabled: session["read-only"],
    }),
  );

/** @param {Page} page
 * @param {Quarantined} row */
function inspect(page, { topic, subscription, id, reason }) {
  const visit = new AbortController();
  const content = live(
    { ...page, signal: visit.signal },
    async () => {
      const found = await get("quarantine/message", { topic, subscription, message: id });
      const message = found.decoded.messages[0] ?? found.message;
      return message ? messageContent(message) : notice("plain", found.missing);
    },
    0,
  );
  dialog(`Message ${id}`, notice("warn", reason), content).addEventListener("close", () => visit.abort());
}

/** Counts the messages of a list that has several pages. A gateway has to read them.
 * @param {Page} page */
async function countAll({ params: { topic, subscription }, session, signal }) {
  if (session.mode === "gateway") {
    const { messages, next } = await get("quarantine", { topic, subscription, limit: MAX_COUNTED }, signal);
    return `${next ? "At least " : ""}${plural(messages.length, "message")}`;
  }
  const rows = (await get("subscriptions", { topic }, signal)).filter(
    (it) => !subscription || it.name === subscription,
  );
  return plural(
    rows.reduce((sum, row) => sum + (row.quarantined ?? 0), 0),
    "message",
  );
}

/** @param {Page} page */
async function list(page) {
  const { topic, subscription, after } = page.params;
  const { messages, next } = await get(
    "quarantine",
    { topic, subscription, after, limit: PAGE_SIZE },
    page.signal,
  );
  const address = (/** @type {Query} */ changes) => href(page.path, { topic, subscription, ...changes });
  const total = after || next ? await countAll(page) : plural(messages.length, "message");
  const isOperator = !isViewer(page.session);
  return [
    messages.length
      ? card(
          "Quarantined messages",
          [
            h("b", "", `${total} in all`),
            isOperator &&
              (subscription
                ? actions(page.session, { topic, subscription })
                : "Choose a subscription to act on all its messages"),
          ],
          table(messages, whyHref, [
            [
              "Message",
              (row) =>
                isOperator ? button(row.id, () => inspect(page, row), { style: "text mono" }) : code(row.id),
              "fit",
            ],
            ["Subscription", (row) => link(row.subscription, address({ subscription: row.subscription }))],
            [
              "Since",
              (row) => [time(row["quarantined-at"]), row.released && h("div", "", badge("released", "good"))],
              "fit",
            ],
            ["Failure", (row) => [row.class, h("small", "clamp", row.reason)]],
            ["Attempts", (row) => count(row.times), "number"],
            isOperator && [
              "Actions",
              (row) => (row.released ? "–" : h("div", "row", actions(page.session, row))),
              "fit",
            ],
          ]),
        )
      : empty(
          "check",
          after ? "No further messages" : "The quarantine is empty",
          "A message appears here after a filter has failed on it repeatedly.",
        ),
    h(
      "div",
      "row actions",
      after && link("First page", address({}), "button"),
      next && link("Next", address({ after: next }), "button"),
    ),
  ];
}

/** Lists the subscriptions that are known to have quarantined messages.
 * @param {Page} page */
function affected(page) {
  const address = (/** @type {Attention} */ { topic, subscription }) =>
    href(page.path, { topic, subscription });
  let isCut = false;
  return wholeList(page, {
    noun: "subscriptions",
    interval: REFRESH_MS,
    async load() {
      const { attention, "attention-total": total } = await get("overview", {}, page.signal);
      const all = attention.filter(({ kind, topic }) => kind === "quarantine" && topic);
      isCut = all.length >= MAX_PER_KIND && total > attention.length;
      return all;
    },
    text: (row) => `${row.topic} ${row.subscription}`,
    none: () =>
      empty(
        "messages",
        "Choose a Pulsar topic",
        "RocketMQ groups have no quarantine. Look in their dead-letter topic, ",
        code("%DLQ%GROUP"),
        ".",
      ),
    render: (rows) => [
      isCut &&
        notice(
          "plain",
          `Only the first ${MAX_PER_KIND} are shown and searched. Enter a topic to see another.`,
        ),
      table(rows, address, [
        ["Subscription", (row) => link(row.subscription, address(row))],
        ["Topic", (row) => shortTopic(row.topic ?? "")],
        ["State", (row) => row.reason],
      ]),
    ],
  });
}

/** @param {Page} page */
export const quarantineTab = (page) => [
  queryForm(page, "Show", topicFields(page, ["topic"])),
  page.session.mode === "gateway" &&
    notice(
      "plain",
      "A gateway keeps copies of these messages in the topic ",
      code("TOPIC-SUBSCRIPTION-WEIR-DLQ"),
      ". Release returns the originals to their subscription. If the topic no longer stores them, publish the copies with ",
      code("weir quarantine release --to TOPIC"),
      ".",
    ),
  page.params.topic ? live(page, () => list(page), REFRESH_MS) : affected(page),
];
