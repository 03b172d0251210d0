// The first rows of a lookup table, or the one with a key.

import { ApiError, get, lines } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { count, plural } from "../../lib/format.js";
import { plain } from "../../lib/json.js";
import { href } from "../../lib/links.js";
import { isViewer, lacksToken } from "../../lib/session.js";
import { card, empty, heading, link, needsToken, notice } from "../../ui/content.js";
import { button, field, param, queryForm } from "../../ui/controls.js";
import { PAGE_SIZE, table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { recoveryPanel } from "../../ui/recovery.js";
import { rollBack } from "./rollback.js";

/** @typedef {Record<string, unknown>} Row */

/** @param {string} name
 * @param {AbortSignal} signal */
async function firstRows(name, signal) {
  /** @type {Row[]} */
  const rows = [];
  for await (const group of lines("tables/{table}/rows", { table: name }, signal)) {
    rows.push(...group.slice(0, PAGE_SIZE - rows.length));
    if (rows.length === PAGE_SIZE) break;
  }
  return rows;
}

/** Tries the key as it is, and then without the white space that may have been pasted with it.
 * @param {string} name
 * @param {string} key
 * @returns {Promise<Row[]>} */
const rowsWithKey = (name, key) =>
  get("tables/{table}/row", { table: name, key }).then(
    (row) => [row],
    (error) => {
      if (!(error instanceof ApiError && error.code === "not-found")) throw error;
      return key.trim() && key.trim() !== key ? rowsWithKey(name, key.trim()) : [];
    },
  );

/** @param {Page} page
 * @param {LookupTable["active"]} version
 * @param {Row[]} rows */
function rowsCard({ path, params: { table: name, key } }, { columns, rows: total }, rows) {
  if (!rows.length)
    return key
      ? empty("search", "No row has this key", `Keys must match the column ${columns[0]} exactly.`)
      : empty("tables", "The table has no rows");

  /** A list shortens long cells, and its keys lead to the whole rows.
   * @param {unknown} value
   * @param {boolean} isKey */
  function cell(value, isKey) {
    if (value === undefined) return "–";
    const text = plain(value);
    if (key) return h("span", "lines", text);
    return isKey ? link(text, href(path, { table: name, key: text }), "clamp") : h("span", "clamp", text);
  }

  return card(
    key ? "The row with this key" : "First rows",
    `${count(rows.length)} of ${plural(total, "row")} · key: ${columns[0]}`,
    table(
      rows,
      (row) => plain(row[columns[0]]),
      columns.map((column, index) => [column, (row) => cell(row[column], index === 0)]),
    ),
  );
}

/** @param {Page} page
 * @param {import("../../ui/recovery.js").RecoveryPanel} panel */
async function content(page, panel) {
  const { table: name, key } = page.params;
  const details = await get("tables/{table}", { table: name }, page.signal);
  const rows = await (key ? rowsWithKey(name, key) : firstRows(name, page.signal));
  return [
    details.problem && notice("warn", `Extensions cannot use this table: ${details.problem}`),
    rowsCard(page, details.active, rows),
    details.previous.length > 0 &&
      h(
        "div",
        "row actions",
        button("Roll back", () => rollBack(details, panel)),
      ),
  ];
}

/** @param {Page} page */
export function rowsView(page) {
  if (!page.params.table) throw new Error("The address names no table.");
  const title = heading(page.params.table, "A lookup table");
  if (lacksToken(page.session)) return [title, needsToken("see its rows")];
  if (isViewer(page.session))
    return [
      title,
      empty("lock", "Your role cannot see rows", "A read-only role sees only the list of tables."),
    ];
  const panel = recoveryPanel(page);
  return [
    title,
    panel.node,
    queryForm(
      page,
      "Look up",
      param(page, "table", { type: "hidden" }),
      field("Key", param(page, "key", { "data-exact": true })),
    ),
    live(page, () => content(page, panel), 0),
  ];
}
