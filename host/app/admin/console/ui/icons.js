// Line icons on a grid of 20 by 20.

import { svg } from "../lib/dom.js";

const CIRCLE = "M2.5 10a7.5 7.5 0 1 0 15 0a7.5 7.5 0 1 0-15 0";
const PATHS = {
  overview: "M2 11h3.5L8 4l4 12 2.5-6H18",
  extensions: "M10 2l7 4v8l-7 4-7-4V6zM3 6l7 4 7-4M10 10v8",
  topics: "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h1M6 14h1",
  groups: "M7.5 2.5h5v5h-5zM2.5 13h5v4.5h-5zM12.5 13h5v4.5h-5zM10 7.5V10M5 13v-3h10v3",
  bindings: "M3 4h14l-5.5 6.5V15l-3 2v-6.5z",
  messages: "M2.5 4.5h15v11h-15zM3 5.5l7 5.5 7-5.5",
  tables: "M2.5 3.5h15v13h-15zM2.5 8h15M2.5 12.25h15M7.5 3.5v13",
  listing: "M7 5h10M7 10h10M7 15h10M3 5h.5M3 10h.5M3 15h.5",
  history: `${CIRCLE}M10 6v4l2.5 2`,
  search: "M3 8.5a5.5 5.5 0 1 0 11 0a5.5 5.5 0 1 0-11 0M12.5 12.5L17 17",
  upload: "M10 13V3M6 7l4-4 4 4M3 13v4h14v-4",
  check: `${CIRCLE}M7 10.5l2 2 4-5`,
  info: `${CIRCLE}M10 9.5v4M10 6.5v.2`,
  alert: "M10 3l8 14H2zM10 8.5v3.5M10 14.5v.1",
  lock: "M4 9h12v8H4zM7 9V6a3 3 0 0 1 6 0v3",
  theme: `${CIRCLE}M10 2.5v15M12.5 3.5v13M15 5v10`,
  menu: "M3 5h14M3 10h14M3 15h14",
  close: "M5 5l10 10M15 5L5 15",
  up: "M5 12.5l5-5 5 5",
  down: "M5 7.5l5 5 5-5",
};

/** @typedef {keyof typeof PATHS} Icon */

/** @param {Icon} name */
export const icon = (name) =>
  svg("svg", { class: "icon", viewBox: "0 0 20 20", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
