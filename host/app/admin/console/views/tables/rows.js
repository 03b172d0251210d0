// The first rows of a lookup table, or the one with a key.

import { ApiError, call, lines } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { count, plural } from "../../lib/format.js";
import { plain } from "../../lib/json.js";
import { isViewer, lacksToken } from "../../lib/session.js";
import { card, empty, heading, needsToken } from "../../ui/content.js";
import { field, param, queryForm } from "../../ui/controls.js";
import { PAGE_SIZE, table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";

/** @typedef {Record<string, unknown>} Row */

/** @param {string} path
 * @param {AbortSignal} signal */
async function firstRows(path, signal) {
  /** @type {Row[]} */
  const rows = [];
  for await (const group of lines(`${path}/rows`, {}, signal)) {
    rows.push(...group.slice(0, PAGE_SIZE - rows.length));
    if (rows.length === PAGE_SIZE) break;
  }
  return rows;
}

/** @param {string} path
 * @param {string} key
 * @returns {Promise<Row[]>} */
const rowsWithKey = (path, key) =>
  call("GET", `${path}/row`, { key }).then(
    (row) => [row],
    (error) => {
      if (error instanceof ApiError && error.code === "not-found") return [];
      throw error;
    },
  );

/** @param {Page} page */
async function rowsCard({ params: { table: name, key }, signal }) {
  const path = `tables/${encodeURIComponent(name)}`;
  /** @type {LookupTable} */
  const { active } = await call("GET", path, {}, { signal });
  const rows = await (key ? rowsWithKey(path, key) : firstRows(path, signal));
  if (!rows.length)
    return key
      ? empty("search", "No row has this key", `Keys must match the column ${active.columns[0]} exactly.`)
      : empty("tables", "The table has no rows");
  const cell = (/** @type {unknown} */ value) =>
    value === undefined ? "–" : h("span", "clamp", plain(value));
  return card(
    key ? "The row with this key" : "First rows",
    `${count(rows.length)} of ${plural(active.rows, "row")} · key: ${active.columns[0]}`,
    table(
      rows,
      (row) => plain(row[active.columns[0]]),
      active.columns.map((column) => [column, (row) => cell(row[column])]),
    ),
  );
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
  return [
    title,
    queryForm(page, "Look up", param(page, "table", { type: "hidden" }), field("Key", param(page, "key"))),
    live(page, () => rowsCard(page), 0),
  ];
}
