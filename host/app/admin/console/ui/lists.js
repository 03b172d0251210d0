// Tables, and lists with search and pages.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { remember } from "../lib/links.js";
import { empty } from "./content.js";
import { button, input } from "./controls.js";
import { icon } from "./icons.js";
import { live } from "./live.js";

export const PAGE_SIZE = 25;
const TYPING_PAUSE_MS = 200;

/** @typedef {{ search: string, offset: number, limit: number }} Slice */

/** @template T
 * @param {T[]} rows
 * @param {(row: T) => string} key Identifies a row across refreshes.
 * @param {([title: string, cell: (row: T) => Child, style?: string] | false)[]} columns */
export function table(rows, key, columns) {
  const shown = columns.filter((column) => column !== false);
  const head = shown.map(([title, , style]) => h("th", { scope: "col", class: style }, title));
  const cells = (/** @type {T} */ row) =>
    shown.map(([title, cell, style]) => {
      const content = h("div", "", cell(row));
      return h(
        "td",
        { class: style, "data-label": title, "data-blank": content.textContent === "–" },
        content,
      );
    });
  const body = rows.map((row) => h("tr", { "data-key": key(row) }, cells(row)));
  return h("div", "table", h("table", "", h("thead", "", h("tr", "", head)), h("tbody", "", body)));
}

/** Searches and pages a list that the API returns whole.
 * @template T
 * @param {T[]} all
 * @param {Slice} slice
 * @param {(row: T) => string} text */
export function sliceOf(all, { search, offset, limit }, text) {
  const found = all.filter((row) => text(row).toLowerCase().includes(search.toLowerCase()));
  return { total: found.length, rows: found.slice(offset, offset + limit) };
}

/** A live list with a search box and pages. Both are kept in the address.
 * @template T
 * @param {Page} page
 * @param {object} list
 * @param {string} list.noun
 * @param {(slice: Slice) => Promise<{ total: number, rows: T[] }>} list.load
 * @param {(rows: T[]) => Child} list.render
 * @param {() => Child} list.none The empty state.
 * @param {Child} [list.tools]
 * @param {number} [list.interval] */
export function pagedList(page, { noun, load, render, none, tools, interval }) {
  /** @param {Record<string, string>} changes */
  function show(changes) {
    remember(page, changes);
    void region.refresh();
  }

  /** @returns {Promise<Child>} */
  async function content() {
    const search = page.params.search ?? "";
    const number = Math.max(1, parseInt(page.params.page) || 1);
    const offset = (number - 1) * PAGE_SIZE;
    const { total, rows } = await load({ search, offset, limit: PAGE_SIZE });
    if (!total) return search ? empty("search", `No ${noun} match`, "Shorten or clear the search.") : none();
    const last = Math.ceil(total / PAGE_SIZE);
    if (number > last) {
      remember(page, { page: String(last) });
      return content();
    }
    const turn = (/** @type {string} */ label, /** @type {number} */ to) =>
      button(label, () => show({ page: String(to) }), { disabled: to < 1 || to > last });
    const range = `${count(offset + 1)}–${count(offset + rows.length)} of ${count(total)}`;
    return [
      render(rows),
      last > 1 &&
        h(
          "div",
          "row actions",
          h("span", "muted", range),
          turn("Previous", number - 1),
          turn("Next", number + 1),
        ),
    ];
  }

  const region = live(page, content, interval);
  const label = `Search ${noun}`;
  const box = input({
    type: "search",
    placeholder: label,
    "aria-label": label,
    "aria-keyshortcuts": "/",
    value: page.params.search,
  });
  let timer = 0;
  box.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => show({ search: box.value, page: "" }), TYPING_PAUSE_MS);
  };
  return [h("div", "row toolbar", h("div", "search", icon("search"), box), tools), region];
}
