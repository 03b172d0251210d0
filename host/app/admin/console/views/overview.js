// The overview: health, rates and what needs attention.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, compact, count, micros, plural, shortTopic } from "../lib/format.js";
import { href } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { attentionText } from "../ui/attention.js";
import { SERIES, legend, rateChart, recentShare, sparkline } from "../ui/charts.js";
import { badge, card, code, empty, facts, heading, link, notice, padded, stat } from "../ui/content.js";
import { table } from "../ui/lists.js";
import { live } from "../ui/live.js";

/** @type {Record<string, [string, Tone]>} */
const KINDS = {
  paused: ["Paused", "bad"],
  "rejects-all": ["Rejects everything", "bad"],
  "rule-unmatched": ["Rule finds nothing", "bad"],
  "refused-role": ["Refused role", "warn"],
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
function subject({ kind, topic, subscription, group, class: name, path }) {
  if (path) return code(path);
  if (group) return link(group, href("groups", { search: group }));
  if (!topic && !name) return h("span", "", "Other instances");
  if (!topic)
    return link(
      name,
      kind === "rollback" ? href("extension", { class: name }) : href("bindings", { search: name }),
    );
  const address =
    kind === "quarantine"
      ? href("messages/quarantine", { topic, subscription })
      : href("topic", { topic, search: subscription });
  return link(`${shortTopic(topic)} · ${subscription}`, address);
}

/** @param {Overview} overview */
function attentionCard({ attention, "attention-total": total }) {
  const items = attention.map((item) => {
    const [label, tone] = KINDS[item.kind] ?? [item.kind, "warn"];
    const name = subject(item);
    return h(
      "li",
      { "data-key": `${label} ${name.textContent} ${item.instance}` },
      h("div", "spread", name, badge(label, tone)),
      attentionText(item),
    );
  });
  return card(
    "Needs attention",
    total > items.length && `${items.length} of ${count(total)}`,
    total
      ? h("ul", "feed", items)
      : empty(
          "check",
          "Nothing needs attention",
          "Pauses, filters and rules that stop matching, quarantined messages, refused files and rollbacks appear here.",
        ),
  );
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
        Brokers: gateway.brokers.map(({ address }) => address).join(", "),
        Instances:
          gateway.instances.length > 0 &&
          gateway.instances.map(({ name, "last-error": error }) =>
            h("div", "", name, error && notice("warn", error)),
          ),
      }),
    ),
  );

/** @param {Page} page
 * @param {import("../lib/rates.js").Rates} rates */
export function overviewView(page, rates) {
  const { mode, cluster, "sees-all": seesAll } = page.session;
  const instance = mode === "gateway" ? "This gateway instance" : `Embedded broker · ${cluster}`;
  return [
    heading("Overview", seesAll ? instance : `${instance} · your tenants only`),
    live(page, async () => {
      const [overview, extensions] = await Promise.all([get("overview"), get("extensions")]);
      rates.record(overview);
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
        h("div", "columns", attentionCard(overview), busiestCard(page.session, extensions)),
      ];
    }),
    mode === "gateway" &&
      seesAll &&
      live(page, async () => gatewayCard(await get("gateway")), GATEWAY_REFRESH_MS),
  ];
}
