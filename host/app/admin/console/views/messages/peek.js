// The most recent messages of a topic.

import { get } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { count, plural, time } from "../../lib/format.js";
import { remember, whyHref } from "../../lib/links.js";
import { badge, card, chips, empty, link, notice, padded } from "../../ui/content.js";
import { button, field, param, queryForm } from "../../ui/controls.js";
import { dialog } from "../../ui/dialogs.js";
import { PAGE_SIZE, table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { keyOf, messageContent, payloadOf, storedContent } from "../../ui/message.js";
import { topicFields } from "../../ui/pickers.js";

const MAX_MESSAGES = 500;
const EXCERPT_CHARS = 200;

/** @param {Message} message */
function excerpt(message) {
  const { text, encoding } = payloadOf(message);
  return encoding === "base64" ? badge("binary") : h("code", "clamp", text.slice(0, EXCERPT_CHARS));
}

/** Shows a message. Seen as another role, it is shown below what the caller gets.
 * @param {Page} page
 * @param {Message & MessageRef} message */
async function show(page, message) {
  const role = page.params.as;
  if (!role) return void dialog(`Message ${message.id}`, messageContent(message));
  const before = h("div", "stack", "Reading the message…");
  dialog(`Message ${message.id}`, [
    card("Before", "As you get it", padded(before)),
    card("After", `As ${role} gets it`, padded(messageContent(message))),
  ]);
  fill(before, await storedContent(message, page.signal));
}

/** @param {Page} page */
function results(page) {
  const { topic, subscription, key, properties, payload } = page.params;

  /** @returns {Promise<Child>} */
  async function render() {
    const limit = Math.min(MAX_MESSAGES, parseInt(page.params.count) || PAGE_SIZE);
    const { messages, scanned, unreadable, stopped, required, withheld } = await get(
      "messages",
      { topic, key, properties, payload, as: page.params.as, count: limit },
      page.signal,
    );
    const showMore = () => {
      remember(page, { count: String(limit * 2) });
      void region.refresh();
    };
    return [
      stopped && notice("warn", stopped),
      required?.length
        ? notice(
            "plain",
            `Required bindings applied: ${required.join(", ")}. They rejected or failed on ${plural(withheld ?? 0, "message")}.`,
          )
        : null,
      unreadable > 0 && notice("warn", `Skipped ${plural(unreadable, "message")} that cannot be decoded.`),
      card(
        "Newest messages",
        `${count(messages.length)} shown · ${count(scanned)} examined`,
        messages.length
          ? table(messages.reverse(), whyHref, [
              [
                "Message",
                (row) =>
                  button(row.id, () => show(page, row), {
                    style: "text mono",
                  }),
                "fit",
              ],
              ["Published", (row) => time(row["publish-time"]), "fit"],
              ["Key", (row) => h("span", "clamp", keyOf(row) ?? "–")],
              ["Properties", (row) => chips(row.properties)],
              ["Payload", excerpt],
              ["Delivery", (row) => link("Diagnose", whyHref({ ...row, subscription })), "fit"],
            ])
          : empty(
              "search",
              "No messages found",
              scanned ? "Remove a condition to see more." : "Publish a message, then peek again.",
            ),
      ),
      messages.length === limit &&
        limit < MAX_MESSAGES &&
        h("div", "row actions", button("Show more", showMore)),
    ];
  }

  const region = live(page, render, 0);
  return region;
}

/** @param {Page} page */
export function peekTab(page) {
  const [topic] = topicFields(page, ["topic"]);
  return [
    queryForm(
      page,
      "Peek",
      topic,
      param(page, "subscription", { type: "hidden" }),
      field("Key", param(page, "key")),
      field("Properties", param(page, "properties", { placeholder: "name=value,…" })),
      field("Payload contains", param(page, "payload", { "data-exact": true })),
      field("As role", param(page, "as")),
    ),
    page.params.topic
      ? results(page)
      : empty(
          "messages",
          "Choose a Pulsar topic",
          "Peeking reads its newest messages without affecting any subscription.",
        ),
  ];
}
