// The list of bindings.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { shortTopic } from "../lib/format.js";
import { href, targetOf } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { configSummary, filtersText } from "../ui/chain.js";
import { badge, empty, heading, link } from "../ui/content.js";
import { table, wholeList } from "../ui/lists.js";

/** @param {Binding} binding */
const searchText = (binding) =>
  [
    ...Object.values(targetOf(binding)),
    ...(binding["except-roles"] ?? []),
    filtersText(binding.filters),
  ].join(" ");

/** @param {Page} page */
export const bindingsView = (page) => [
  heading(
    "Bindings",
    "A binding attaches a chain of filters to subscriptions.",
    link("Look up a history", href("binding/history"), "button"),
    !isViewer(page.session) && link("New binding", href("binding"), "button primary"),
  ),
  wholeList(page, {
    noun: "bindings",
    interval: 10_000,
    load: () => get("bindings", {}, page.signal),
    text: searchText,
    none: () =>
      empty(
        "bindings",
        "No bindings yet",
        isViewer(page.session)
          ? "Consumers get every message, unless they state a filter."
          : [
              link("Create one", href("binding")),
              " with a built-in filter such as weir.Cel. You can preview it before you save it.",
            ],
      ),
    render: (rows) =>
      table(rows, (row) => href("", targetOf(row)), [
        [
          "Target",
          (row) => [
            link(
              row.pattern ?? row.group ?? shortTopic(row.topic ?? ""),
              href("binding", { ...targetOf(row), from: "bindings" }),
            ),
            " ",
            row.pattern && badge("pattern"),
            row.group && badge("RocketMQ"),
            row.required && badge(`required: ${row.required}`),
          ],
        ],
        [
          "Subscription",
          (row) =>
            row.subscription ??
            h(
              "span",
              "muted",
              row.group ? (row["all-consumers"] ? "All consumers" : "–") : "All",
              row["except-roles"]?.length ? `, except for ${row["except-roles"].join(", ")}` : null,
            ),
        ],
        [
          "Filters",
          (row) => row.filters.map((filter) => h("div", "row", filter.class, configSummary(filter.config))),
        ],
        ["On failure", (row) => badge(row["on-failure"]), "fit"],
        ["Set by", (row) => (row.origin === "file" ? "File" : "API"), "fit"],
        [
          "Changes",
          (row) => link("History", href("binding/history", { ...targetOf(row), from: "bindings" })),
          "fit",
        ],
      ]),
  }),
];
