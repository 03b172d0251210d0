// RocketMQ consumer groups and their filter chains.

import { get } from "../lib/api.js";
import { href } from "../lib/links.js";
import { chainCard } from "../ui/chain.js";
import { empty, heading, link } from "../ui/content.js";
import { pagedList } from "../ui/lists.js";

/** @param {Group} row */
function groupCard(row) {
  const group = `${row.topic}@${row.group}`;
  const decisions = href("messages/decisions", { topic: row.topic, subscription: row.group });
  return chainCard(group, row, {
    target: { group },
    links: row.chain && link("Live decisions", decisions, "button small"),
  });
}

/** @param {Page} page */
export const groupsView = (page) => [
  heading("RocketMQ groups", "The backlog and the filters of each consumer group, by topic."),
  page.session.superuser
    ? pagedList(page, {
        noun: "groups",
        load: (slice) =>
          get("rocketmq/groups", slice, page.signal).then(({ total, groups }) => ({ total, rows: groups })),
        none: () =>
          empty(
            "groups",
            "No RocketMQ groups yet",
            "Point a RocketMQ consumer at weir's name server, or ",
            link("bind a filter", href("binding", { kind: "group" })),
            " to its group first.",
          ),
        render: (rows) => rows.map(groupCard),
      })
    : empty(
        "lock",
        "Only superusers can see RocketMQ groups",
        "They belong to no tenant. Sign in with a superuser's token.",
      ),
];
