// Regions that load their own content.

import { events } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { failure } from "./content.js";

export const REFRESH_MS = 2000;

export const loading = () => h("div", { class: "loading", role: "progressbar", "aria-label": "Loading" });

/** A region that renders now, after each change, and at an interval unless that is zero. If rendering fails, the
 * error appears above the previous content.
 * @param {Page} page
 * @param {() => Promise<Child>} render */
export function live({ signal }, render, interval = REFRESH_MS) {
  const error = h("div");
  const content = h("div", "stack", loading());
  let latest = 0;

  async function refresh() {
    const turn = ++latest;
    const [result] = await Promise.allSettled([render()]);
    if (turn !== latest || signal.aborted) return;
    patch(error, result.status === "rejected" && failure(result.reason));
    if (result.status === "fulfilled") patch(content, result.value);
    content.querySelector(".loading")?.remove();
    content.classList.toggle("stale", result.status === "rejected");
  }

  events.addEventListener("changed", refresh, { signal });
  void (interval ? poll(signal, interval, refresh) : refresh());
  return Object.assign(h("div", "stack", error, content), { refresh });
}
