// One topic: its subscriptions and their filter chains.

import { get } from "../lib/api.js";
import { count, fullTopic, plural, splitTopic } from "../lib/format.js";
import { href } from "../lib/links.js";
import { chainCard } from "../ui/chain.js";
import { badge, empty, heading, link } from "../ui/content.js";
import { pagedList, sliceOf } from "../ui/lists.js";

/** @param {string} topic
 * @param {Subscription} subscription */
function subscriptionCard(topic, subscription) {
  const { name, type, consumers, quarantined, chain } = subscription;
  const target = { topic, subscription: name };
  return chainCard(name, subscription, {
    target,
    badges: [
      !!quarantined && badge(`${count(quarantined)} quarantined`, "warn"),
      type && badge(type),
      badge(plural(consumers, "consumer"), consumers ? "good" : "plain"),
    ],
    links: [
      quarantined !== 0 && link("Quarantine", href("messages/quarantine", target), "button small"),
      chain && link("Live decisions", href("messages/decisions", target), "button small"),
    ],
  });
}

/** @param {Page} page */
export function topicView(page) {
  const topic = fullTopic(page.params.topic ?? "");
  const { namespace, local } = splitTopic(topic);
  return [
    heading(
      local,
      ["Topic in ", link(namespace, href("topics", { namespace }))],
      link("Peek at messages", href("messages", { topic }), "button"),
      link("Filter this topic", href("binding", { topic }), "button primary"),
    ),
    pagedList(page, {
      noun: "subscriptions",
      load: async (slice) =>
        sliceOf(await get("subscriptions", { topic }, page.signal), slice, ({ name }) => name),
      none: () =>
        empty(
          "topics",
          "No subscriptions yet",
          "Connect a consumer to create one. You can ",
          link("bind a filter", href("binding", { topic })),
          " before that.",
        ),
      render: (rows) => rows.map((row) => subscriptionCard(topic, row)),
    }),
  ];
}
