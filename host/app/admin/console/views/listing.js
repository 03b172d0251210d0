// The topics that a client with a given role and properties gets from a listing.

import { get } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { href } from "../lib/links.js";
import { lacksToken } from "../lib/session.js";
import {
  card,
  chips,
  empty,
  facts,
  failure,
  heading,
  link,
  needsToken,
  notice,
  padded,
} from "../ui/content.js";
import { field, param, queryForm } from "../ui/controls.js";
import { pagedList, sliceOf, table } from "../ui/lists.js";
import { loading } from "../ui/live.js";
import { namespacePicker } from "../ui/pickers.js";
import { listerCard } from "./listing/lister.js";

const MAX_TOPICS = 10_000;

/** The oldest stock client that sends properties with a pattern. */
const JAVA = "Pulsar-Java-v4.2.0";

/** @param {string} name */
const baseTopic = (name) => name.replace(/-partition-\d+$/, "");

/** Counts a partitioned topic once, as the previews of a change do, unless the list is cut.
 * @param {Listing} listing */
function describeSize({ topics, total }) {
  if (total > topics.length) return `${count(total)} topics and partitions`;
  const bases = new Set(topics.map(baseTopic)).size;
  return `${plural(bases, "topic")}${bases < total ? `, under ${count(total)} names with their partitions` : ""}`;
}

/** @param {Page} page
 * @param {string} namespace */
async function result(page, namespace) {
  const { role, properties, pattern } = page.params;
  const version = page.params.client ?? (pattern && properties && JAVA);
  const [tenant, local] = namespace.split("/");
  const listing = await get(
    "listing/preview/{tenant}/{namespace}",
    { tenant, namespace: local, role, properties, pattern, "client-version": version, limit: MAX_TOPICS },
    page.signal,
  );
  return [
    listing.warnings.map((warning) => notice("warn", warning)),
    card(
      `This client gets ${describeSize(listing)}`,
      null,
      padded(
        facts({
          Client: version,
          [`${listing.lister} received`]: chips(listing.properties),
        }),
      ),
    ),
    listing.total > listing.topics.length &&
      notice(
        "plain",
        `Only the first ${count(listing.topics.length)} are shown and searched. Enter a pattern to find others.`,
      ),
    pagedList(page, {
      noun: "topics",
      interval: 0,
      load: async (slice) => sliceOf(listing.topics, slice, String),
      none: () =>
        empty(
          "listing",
          "No topics for this client",
          pattern && !pattern.includes("/")
            ? `A pattern must match the full name, as ${namespace}/${pattern} does.`
            : [
                "Compare its properties with those of the ",
                link("topics", href("topics", { namespace })),
                ".",
              ],
        ),
      render: (rows) =>
        table(rows, String, [["Topic", (topic) => link(topic, href("topic", { topic: baseTopic(topic) }))]]),
    }),
  ];
}

/** @param {Page} page */
export async function listingView(page) {
  const [picker, lister] = await Promise.all([namespacePicker(page), listerCard(page)]);
  const title = heading(
    "Listing",
    "See which topics a client gets when it lists a namespace or subscribes to a pattern.",
  );
  if (page.session.mode === "gateway" && lacksToken(page.session))
    return [title, lister, needsToken("list the cluster's topics")];
  if (!picker.value)
    return [
      title,
      empty("lock", "You administer no namespace", "Ask a superuser to make your role an admin of a tenant."),
    ];
  const body = h("div", "stack", loading());
  void result(page, picker.value)
    .catch(failure)
    .then((content) => fill(body, content));
  return [
    title,
    lister,
    queryForm(
      page,
      "List topics",
      field("Namespace", picker),
      field("Role", param(page, "role", { placeholder: "None" })),
      field("Properties", param(page, "properties", { placeholder: "name=value,…" })),
      field("Pattern", param(page, "pattern", { placeholder: "All topics" })),
      field("Client version", param(page, "client", { placeholder: "Inferred" })),
    ),
    body,
  ];
}
