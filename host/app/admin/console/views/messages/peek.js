// The most recent messages of a topic.

import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { count, plural, time } from "../../lib/format.js";
import { remember, whyHref } from "../../lib/links.js";
import { badge, card, chips, empty, link, needsToken, notice } from "../../ui/content.js";
import { button, field, param, queryForm } from "../../ui/controls.js";
import { dialog } from "../../ui/dialogs.js";
import { PAGE_SIZE, table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { keyOf, messageContent, payloadOf } from "../../ui/message.js";
import { topicFields } from "../../ui/pickers.js";

const MAX_MESSAGES = 500;
const EXCERPT_CHARS = 200;

/** @param {Message} message */
function excerpt(message) {
  const { text, encoding } = payloadOf(message);
  return encoding === "base64" ? badge("binary") : h("code", "clamp", text.slice(0, EXCERPT_CHARS));
}

/** @param {Page} page */
function results(page) {
  const { topic, subscription, key, properties, payload } = page.params;

  /** @returns {Promise<Child>} */
  async function render() {
    const limit = Math.min(MAX_MESSAGES, parseInt(page.params.count) || PAGE_SIZE);
    const { messages, scanned, unreadable, stopped } = await get(
      "messages",
      { topic, key, properties, payload, count: limit },
      page.signal,
    );
    const showMore = () => {
      remember(page, { count: String(limit * 2) });
      void region.refresh();
    };
    return [
      stopped && notice("warn", stopped),
      unreadable > 0 && notice("warn", `Skipped ${plural(unreadable, "message")} that cannot be decoded.`),
      card(
        "Newest messages",
        `${count(messages.length)} shown · ${count(scanned)} examined`,
        messages.length
          ? table(messages.reverse(), whyHref, [
              [
                "Message",
                (row) =>
                  button(row.id, () => dialog(`Message ${row.id}`, messageContent(row)), {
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
  if (page.session["read-only"]) return needsToken("read stored messages");
  const [topic] = topicFields(page, ["topic"]);
  return [
    queryForm(
      page,
      "Peek",
      topic,
      param(page, "subscription", { type: "hidden" }),
      field("Key", param(page, "key")),
      field("Properties", param(page, "properties", { placeholder: "name=value,…" })),
      field("Payload contains", param(page, "payload")),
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
