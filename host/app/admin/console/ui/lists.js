// Tables, and lists with search and pages.

import { h, patch } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { remember } from "../lib/links.js";
import { empty } from "./content.js";
import { button, input } from "./controls.js";
import { icon } from "./icons.js";
import { REFRESH_MS, live, updating } from "./live.js";

export const PAGE_SIZE = 25;
const TYPING_PAUSE_MS = 200;
/** A list that is slow to fetch rests for this multiple of that time, which limits its load on the cluster. */
const REST_FACTOR = 4;
const MAX_REST_MS = 30_000;

/** @typedef {{ search: string, offset: number, limit: number }} Slice */

/** @template T
 * @typedef {object} List
 * @property {string} noun
 * @property {(rows: T[]) => Child} render
 * @property {() => Child} none The empty state.
 * @property {Child} [tools]
 * @property {string} [prefix] Starts the names of its parameters, if the view has another list. */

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

/** Returns the rows of a slice, and the number of matches on all pages.
 * @template T
 * @param {T[]} all
 * @param {Slice} slice
 * @param {(row: T) => string} text */
export function sliceOf(all, { search, offset, limit }, text) {
  const wanted = search.toLowerCase();
  const found = wanted ? all.filter((row) => text(row).toLowerCase().includes(wanted)) : all;
  return { total: found.length, rows: found.slice(offset, offset + limit) };
}

/** The search box and the pager of every list. Their state is kept in the address.
 * @template T
 * @param {Page} page
 * @param {List<T>} list
 * @param {() => unknown} onchange */
function listControls(page, { noun, render, none, tools, prefix = "" }, onchange) {
  const [searchKey, pageKey] = [`${prefix}search`, `${prefix}page`];

  /** @param {Record<string, string>} changes */
  function change(changes) {
    remember(page, changes);
    onchange();
  }

  /** @returns {Slice} */
  const slice = () => ({
    search: page.params[searchKey] ?? "",
    offset: (Math.max(1, parseInt(page.params[pageKey]) || 1) - 1) * PAGE_SIZE,
    limit: PAGE_SIZE,
  });

  /** Moves to the last page if the list ends before the current one, and returns whether it did.
   * @param {number} total */
  function retreat(total) {
    const isBeyond = total > 0 && slice().offset >= total;
    if (isBeyond) remember(page, { [pageKey]: String(Math.ceil(total / PAGE_SIZE)) });
    return isBeyond;
  }

  /** @param {Slice} shown
   * @param {{ total: number, rows: T[] }} found
   * @param {number} [size] The number of rows without the search, if it is known. */
  function content({ search, offset }, { total, rows }, size) {
    if (!total && !search) return none();
    const [number, last] = [offset / PAGE_SIZE + 1, Math.ceil(total / PAGE_SIZE)];
    /** @param {string} label
     * @param {number} to */
    function turn(label, to) {
      const leadsOn = to >= 1 && to <= last && to !== number;
      const node = button(label, () => leadsOn && change({ [pageKey]: String(to) }));
      // A button with the `disabled` attribute would lose the focus.
      node.ariaDisabled = String(!leadsOn);
      return node;
    }
    const range = total
      ? `${count(offset + 1)}–${count(offset + rows.length)} of ${count(total)}`
      : "0 matches";
    return [
      total
        ? // The key makes another page start at the top of a list that scrolls.
          h("div", { class: "stack", "data-key": offset }, render(rows))
        : empty("search", `No ${noun} match`, "Shorten or clear the search."),
      h(
        "div",
        { class: "row actions pager", role: "group", "aria-label": `Pages of ${noun}` },
        h(
          "span",
          { class: "muted", "aria-live": "polite", "aria-atomic": "true" },
          search && size ? `${range} (${count(size)} in all)` : range,
        ),
        last > 2 && turn("First", 1),
        last > 1 && [turn("Previous", number - 1), turn("Next", number + 1)],
        last > 2 && turn("Last", last),
      ),
    ];
  }

  const label = `Search ${noun}`;
  const box = input({
    type: "search",
    placeholder: label,
    "aria-label": label,
    "aria-keyshortcuts": !prefix && "/",
    value: page.params[searchKey],
  });
  let timer = 0;
  box.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => change({ [searchKey]: box.value.trim(), [pageKey]: "" }), TYPING_PAUSE_MS);
  };
  const toolbar = h("div", "row toolbar", h("div", "search", icon("search"), box), tools);
  return { toolbar, slice, retreat, content };
}

/** A live list that loads one page at a time.
 * @template T
 * @param {Page} page
 * @param {List<T> & { load: (slice: Slice) => Promise<{ total: number, rows: T[] }>, interval?: number }} list */
export function pagedList(page, list) {
  const controls = listControls(page, list, () => region.refresh());

  /** @returns {Promise<Child>} */
  async function content() {
    const slice = controls.slice();
    const found = await list.load(slice);
    // The user may have moved on while the page was loading.
    const isCurrent = JSON.stringify(slice) === JSON.stringify(controls.slice());
    return isCurrent && controls.retreat(found.total) ? content() : controls.content(slice, found);
  }

  const region = live(page, content, list.interval);
  return [controls.toolbar, region];
}

/** A list that searches and pages the rows given to its `show`, without requests. It has a form field, so it must
 * be outside live regions.
 * @template T
 * @param {Page} page
 * @param {List<T> & { text: (row: T) => string }} list */
export function localList(page, list) {
  const controls = listControls(page, list, draw);
  const body = h("div", "stack");
  const node = h("div", { class: "stack list", hidden: true }, controls.toolbar, body);
  /** @type {T[]} */
  let all = [];

  function draw() {
    const slice = controls.slice();
    const found = sliceOf(all, slice, list.text);
    if (controls.retreat(found.total)) return draw();
    controls.toolbar.hidden = !all.length && !slice.search && !controls.toolbar.matches(":focus-within");
    patch(body, controls.content(slice, found, all.length));
  }

  /** @param {T[]} rows */
  function show(rows) {
    all = rows;
    node.hidden = false;
    draw();
  }

  return Object.assign(node, { show });
}

/** A live list that the API returns whole. Only a refresh fetches it; searching and paging do not.
 * @template T
 * @param {Page} page
 * @param {List<T> & { load: () => Promise<T[]>, text: (row: T) => string, interval?: number }} list */
export function wholeList(page, { load, interval = REFRESH_MS, ...list }) {
  const rows = localList(page, list);
  let rest = 0;
  async function timedLoad() {
    const start = performance.now();
    return load().finally(() => (rest = REST_FACTOR * (performance.now() - start)));
  }
  const pause = () => Math.max(interval, Math.min(rest, MAX_REST_MS));
  return updating(page, { load: timedLoad, show: rows.show, interval: pause }, rows);
}
