// The list of lookup tables.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, time } from "../lib/format.js";
import { href } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { badge, code, empty, heading, link } from "../ui/content.js";
import { pagedList, sliceOf, table } from "../ui/lists.js";
import { rowsView } from "./tables/rows.js";

/** @param {LookupTable} row */
const searchText = ({ name, active }) => [name, active.columns.join(", "), active.sha256].join(" ");

/** @param {LookupTable} row */
const status = ({ problem, "renewed-at": renewed, "max-age": maxAge }) => [
  problem ? badge("Unusable", "bad") : badge("Active", "good"),
  h("small", "", problem ?? (maxAge !== null && `Expires at ${time(renewed + maxAge * 1000)}`)),
];

/** @param {Page} page */
export const tablesView = (page) => (page.path === "tables/rows" ? rowsView(page) : list(page));

/** @param {Page} page */
const list = (page) => [
  heading("Tables", "Data from outside the messages, which filters, transforms and listers look up by key."),
  pagedList(page, {
    noun: "tables",
    load: async (slice) => sliceOf((await get("tables", {}, page.signal)).tables, slice, searchText),
    none: () =>
      empty(
        "tables",
        "No tables yet",
        "Create one with ",
        code("weir table put NAME FILE --key COLUMN"),
        ".",
      ),
    render: (rows) =>
      table(rows, (row) => row.name, [
        [
          "Table",
          (row) => [
            isViewer(page.session) ? row.name : link(row.name, href("tables/rows", { table: row.name })),
            h("small", "", row.active.columns.join(", ")),
          ],
        ],
        ["Rows", (row) => count(row.active.rows), "fit"],
        ["Memory", (row) => bytes(row.memory), "fit"],
        ["Version", ({ active }) => h("code", { title: active.sha256 }, active.sha256.slice(0, 8)), "fit"],
        ["Rows from", (row) => time(row.active.since), "fit"],
        ["Renewed", (row) => time(row["renewed-at"]), "fit"],
        ["Status", status],
      ]),
  }),
];
