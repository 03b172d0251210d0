// RocketMQ consumer groups and their filter chains.

import { get } from "../lib/api.js";
import { href } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { chainCard } from "../ui/chain.js";
import { empty, heading, link, notice } from "../ui/content.js";
import { pagedList } from "../ui/lists.js";

/** @param {Session} session
 * @param {Group} row */
function groupCard(session, row) {
  const group = `${row.topic}@${row.group}`;
  const decisions = href("messages/decisions", { topic: row.topic, subscription: row.group, rocketmq: true });
  return chainCard(session, group, row, {
    target: { group },
    displaced:
      row["displaced-classes"].length > 0 &&
      notice(
        "plain",
        `The consumers' own class takes the place of the group's binding (${row["displaced-classes"].join(", ")}). That binding applies if the class is removed.`,
      ),
    links: row.chain && !isViewer(session) && link("Live decisions", decisions, "button small"),
  });
}

/** @param {Page} page */
export const groupsView = (page) => [
  heading("RocketMQ groups", "The backlog and the filters of each consumer group, by topic."),
  page.session["sees-all"]
    ? pagedList(page, {
        noun: "groups",
        load: (slice) =>
          get("rocketmq/groups", slice, page.signal).then(({ total, groups }) => ({ total, rows: groups })),
        none: () =>
          empty(
            "groups",
            "No RocketMQ groups yet",
            "Point a RocketMQ consumer at weir's name server",
            !isViewer(page.session) && [
              ", or ",
              link("bind a filter", href("binding", { kind: "group" })),
              " to its group first",
            ],
            ".",
          ),
        render: (rows) => rows.map((row) => groupCard(page.session, row)),
      })
    : empty(
        "lock",
        "Only superusers can see RocketMQ groups",
        "They belong to no tenant. Sign in with a superuser's token.",
      ),
];
