// The overview: health, rates and what needs attention.

import { get } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { bytes, compact, count, micros, plural, shortTopic } from "../lib/format.js";
import { href } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { MAX_PER_KIND, attentionText } from "../ui/attention.js";
import { SERIES, legend, rateChart, recentShare, sparkline } from "../ui/charts.js";
import { badge, card, code, empty, facts, heading, link, notice, padded, stat } from "../ui/content.js";
import { localList, table } from "../ui/lists.js";
import { updating } from "../ui/live.js";

/** @type {Record<string, [string, Tone]>} */
const KINDS = {
  "unreachable-instance": ["Unreachable", "bad"],
  paused: ["Paused", "bad"],
  "unusable-table": ["Unusable table", "bad"],
  "rejects-all": ["Rejects everything", "bad"],
  "rule-unmatched": ["Stopped matching", "bad"],
  "missing-path": ["Not in the schema", "warn"],
  "absent-name": ["Name not found", "warn"],
  "refused-role": ["Refused role", "warn"],
  "refused-consumer": ["Refused consumer", "warn"],
  "waiting-retries": ["Waiting retries", "warn"],
  recovering: ["Recovering", "info"],
  quarantine: ["Quarantine", "warn"],
  warning: ["Warning", "warn"],
  skipped: ["Skipped", "warn"],
  "missing-class": ["Missing class", "bad"],
  "refused-file": ["Refused file", "warn"],
  rollback: ["Rolled back", "info"],
};
const BUSIEST = 6;
// Each request reads the shared state's store.
const GATEWAY_REFRESH_MS = 30_000;

/** @param {Attention} item */
function subject({ kind, topic, subscription, group, class: name, path, table: lookup, instance }) {
  if (lookup && !topic && !group) return link(lookup, href("tables", { search: lookup }));
  if (path) return code(path);
  if (group) return link(group, href("groups", { search: group }));
  if (!topic && !name) return h("span", "", instance ?? "This server");
  if (!topic)
    return link(
      name,
      kind === "rollback" ? href("extension", { class: name }) : href("bindings", { search: name }),
    );
  const address =
    kind === "quarantine"
      ? href("messages/quarantine", { topic, subscription })
      : href("topic", { topic, search: subscription });
  return link(subscription ? `${shortTopic(topic)} · ${subscription}` : shortTopic(topic), address);
}

/** @param {Attention} item
 * @returns {[string, Tone]} */
const kindOf = ({ kind }) => KINDS[kind] ?? [kind, "warn"];

/** @param {Attention} item */
function attentionItem(item) {
  const [label, tone] = kindOf(item);
  const name = subject(item);
  return h(
    "li",
    { "data-key": `${label} ${name.textContent} ${item.instance}` },
    h("div", "spread", name, badge(label, tone)),
    attentionText(item),
  );
}

/** @param {Page} page */
function attentionCard(page) {
  const omitted = h("span");
  const list = localList(page, {
    noun: "items",
    text: (/** @type {Attention} */ item) =>
      [
        kindOf(item)[0],
        item.topic,
        item.subscription,
        item.group,
        item.class,
        item.path,
        item.instance,
        item.reason,
      ].join(" "),
    render: (rows) => h("ul", "feed", rows.map(attentionItem)),
    none: () =>
      empty(
        "check",
        "Nothing needs attention",
        "Pauses, filters and rules that stop matching, quarantined messages, refused files and rollbacks appear here.",
      ),
  });

  /** @param {Overview} overview */
  function show({ attention, "attention-total": total }) {
    const share = `${count(attention.length)} of ${count(total)}`;
    patch(
      omitted,
      total > attention.length && `Only ${share} are shown and searched, ${MAX_PER_KIND} of each kind`,
    );
    list.show(attention);
  }

  return Object.assign(card("Needs attention", omitted, list), { show });
}

/** @param {Session} session
 * @param {Extension[]} extensions */
function busiestCard(session, extensions) {
  const used = extensions.flatMap(({ class: name, scope, counts }) =>
    counts?.messages ? [{ name, scope, ...counts }] : [],
  );
  // Rows are in order of name, so that they stay in place while their counts change.
  const rows = used
    .sort((a, b) => b.messages - a.messages)
    .slice(0, BUSIEST)
    .sort((a, b) => a.name.localeCompare(b.name));
  return card(
    "Busiest filters",
    link("All extensions", href("extensions")),
    rows.length
      ? table(rows, (row) => row.name + row.scope, [
          ["Class", (row) => link(row.name, href("extension", { class: row.name, scope: row.scope }))],
          ["Accepted lately", (row) => recentShare(`${row.name} ${row.scope}`, row)],
          ["Messages", (row) => compact(row.messages), "number"],
          ["p99", (row) => micros(row["p99-micros"]), "number"],
        ])
      : empty(
          "bindings",
          "None of your filters has run yet",
          isViewer(session)
            ? "A filter runs when a bound subscription has a consumer."
            : [link("Bind a filter", href("binding")), " to a subscription, then connect a consumer."],
        ),
  );
}

/** @param {Gateway} gateway */
const gatewayCard = (gateway) =>
  card(
    "Gateway",
    null,
    padded(
      facts({
        Connections: count(gateway.connections),
        "Held entries": bytes(gateway["held-bytes"]),
        Buffers: bytes(gateway["buffered-bytes"]),
        Brokers: gateway.brokers.map(({ address }) => address).join(", "),
        Instances:
          gateway.instances.length > 0 &&
          gateway.instances.map(({ name, "last-error": error }) =>
            h("div", "", name, error && notice("warn", error)),
          ),
      }),
    ),
  );

/** @param {GatewaySubscription} row */
function gatewayState({ paused, warning }) {
  if (paused) return [badge("paused", "bad"), h("small", "clamp", paused)];
  return warning ? [badge("warning", "warn"), h("small", "clamp", warning)] : "–";
}

/** The gateway's connections and instances, and the subscriptions that it filters.
 * @param {Page} page */
function gatewaySection(page) {
  const identify = (/** @type {GatewaySubscription} */ row) => `${row.topic} ${row.subscription}`;
  const urgency = (/** @type {GatewaySubscription} */ row) => (row.paused ? 2 : row.warning ? 1 : 0);
  const summary = h("div");
  const list = localList(page, {
    noun: "subscriptions",
    prefix: "gateway-",
    text: (/** @type {GatewaySubscription} */ row) =>
      [identify(row), row.paused && `paused ${row.paused}`, row.warning && `warning ${row.warning}`].join(
        " ",
      ),
    none: () =>
      empty(
        "topics",
        "No filtered subscriptions yet",
        "They appear here when their consumers connect to this instance.",
      ),
    render: (rows) =>
      table(rows, identify, [
        [
          "Subscription",
          ({ topic, subscription }) => link(subscription, href("topic", { topic, search: subscription })),
        ],
        ["Topic", (row) => shortTopic(row.topic)],
        ["State", gatewayState],
        ["Consumers", (row) => count(row.consumers), "number"],
        ["Accepted", (row) => count(row.accepted), "number"],
        ["Rejected", (row) => count(row.rejected), "number"],
      ]),
  });

  /** @param {Gateway} gateway */
  function show(gateway) {
    patch(summary, gatewayCard(gateway));
    list.show(gateway.subscriptions.sort((a, b) => urgency(b) - urgency(a)));
  }

  return updating(
    page,
    { load: () => get("gateway", {}, page.signal), show, interval: GATEWAY_REFRESH_MS },
    summary,
    card("Subscriptions on this instance", null, list),
  );
}

/** @param {Overview} overview
 * @param {import("../lib/rates.js").Rates} rates */
function traffic(overview, rates) {
  const now = rates.samples.at(-1);
  return [
    !overview.ready && notice("bad", `Not ready: ${overview.reason}`),
    h(
      "div",
      "stats",
      SERIES.map((series) =>
        stat(
          series.label,
          now ? `${compact(now[series.name])}/s` : "–",
          `${count(overview.counts[series.name])} in total`,
          sparkline(rates.samples, series),
        ),
      ),
      stat(
        "Filtered subscriptions",
        count(overview["filtered-subscriptions"]),
        `${plural(overview.bindings, "binding")} · ${plural(overview.extensions, "extension")}`,
      ),
    ),
    card(
      "Messages per second",
      SERIES.map(({ tone, label }) => legend(tone, label)),
      padded(rateChart(rates.samples)),
    ),
  ];
}

/** @param {Page} page
 * @param {import("../lib/rates.js").Rates} rates */
export function overviewView(page, rates) {
  const { mode, cluster, "sees-all": seesAll } = page.session;
  const instance = mode === "gateway" ? "This gateway instance" : `Embedded broker · ${cluster}`;
  const [top, attention, busiest] = [h("div", "stack"), attentionCard(page), h("div", "cell")];

  /** @param {[Overview, Extension[]]} loaded */
  function show([overview, extensions]) {
    rates.record(overview);
    patch(top, traffic(overview, rates));
    attention.show(overview);
    patch(busiest, busiestCard(page.session, extensions));
  }

  return [
    heading("Overview", seesAll ? instance : `${instance} · your tenants only`),
    updating(
      page,
      { load: () => Promise.all([get("overview"), get("extensions")]), show },
      top,
      h("div", "columns", attention, busiest),
    ),
    mode === "gateway" && seesAll && gatewaySection(page),
  ];
}
