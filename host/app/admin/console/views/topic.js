// One topic: its subscriptions and their filter chains.

import { get } from "../lib/api.js";
import { count, fullTopic, plural, splitTopic } from "../lib/format.js";
import { href } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { chainCard, filtersText } from "../ui/chain.js";
import { badge, empty, heading, link } from "../ui/content.js";
import { button } from "../ui/controls.js";
import { wholeList } from "../ui/lists.js";
import { rewind } from "../ui/rewind.js";

/** @param {Session} session
 * @param {string} topic
 * @param {Subscription} subscription */
function subscriptionCard(session, topic, subscription) {
  const { name, type, consumers, quarantined, chain, role } = subscription;
  const target = { topic, subscription: name };
  return chainCard(session, name, subscription, {
    target,
    badges: [
      role && badge(`role: ${role}`),
      subscription["exempt-from"].map((binding) => badge(`exempt from ${binding}`)),
      !!quarantined && badge(`${count(quarantined)} quarantined`, "warn"),
      type && badge(type),
      badge(plural(consumers, "consumer"), consumers ? "good" : "plain"),
    ],
    links: [
      quarantined !== 0 && link("Quarantine", href("messages/quarantine", target), "button small"),
      chain &&
        !isViewer(session) &&
        link("Live decisions", href("messages/decisions", target), "button small"),
      link("Consumers", href("consumers", target), "button small"),
      !session["read-only"] &&
        topic.startsWith("persistent:") &&
        button("Rewind", () => rewind(session, target), { style: "small" }),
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
      !isViewer(page.session) && [
        link("Peek at messages", href("messages", { topic }), "button"),
        link("Filter this topic", href("binding", { topic }), "button primary"),
      ],
    ),
    wholeList(page, {
      noun: "subscriptions",
      load: () => get("subscriptions", { topic }, page.signal),
      text: ({ name, role, chain }) => `${name} ${role ?? ""} ${filtersText(chain?.steps ?? [])}`,
      none: () =>
        empty(
          "topics",
          "No subscriptions yet",
          "Connect a consumer to create one.",
          !isViewer(page.session) && [
            " You can ",
            link("bind a filter", href("binding", { topic })),
            " before that.",
          ],
        ),
      render: (rows) => rows.map((row) => subscriptionCard(page.session, topic, row)),
    }),
  ];
}
