// Regions that load their own content.

import { events } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { failure } from "./content.js";

export const REFRESH_MS = 2000;

export const loading = () => h("div", { class: "loading", role: "progressbar", "aria-label": "Loading" });

/** A region that loads a value now, after each change, and at an interval unless that is zero. `show` updates its
 * children, which may have form fields. If loading fails, the error appears above the previous content.
 * @template T
 * @param {Page} page
 * @param {object} source
 * @param {() => Promise<T>} source.load
 * @param {(value: T, content: HTMLElement) => void} source.show
 * @param {number | (() => number)} [source.interval]
 * @param {Child[]} children */
export function updating({ signal }, { load, show, interval = REFRESH_MS }, ...children) {
  const error = h("div", "", loading());
  const content = h("div", { class: "stack", hidden: true, tabindex: -1 }, children);
  let latest = 0;

  async function refresh() {
    const turn = ++latest;
    const [result] = await Promise.allSettled([load()]);
    if (turn !== latest || signal.aborted) return;
    patch(error, result.status === "rejected" && failure(result.reason));
    content.classList.toggle("stale", result.status === "rejected");
    if (result.status === "rejected") return;
    content.hidden = false;
    const hadFocus = content.contains(document.activeElement);
    show(result.value, content);
    // The focused row may have gone.
    if (hadFocus && document.activeElement === document.body) content.focus({ preventScroll: true });
  }

  events.addEventListener("changed", refresh, { signal });
  void (interval ? poll(signal, interval, refresh) : refresh());
  return Object.assign(h("div", "stack", error, content), { refresh });
}

/** An updating region that renders all its content each time.
 * @param {Page} page
 * @param {() => Promise<Child>} render */
export const live = (page, render, interval = REFRESH_MS) =>
  updating(page, { load: render, show: (value, content) => patch(content, value), interval });
