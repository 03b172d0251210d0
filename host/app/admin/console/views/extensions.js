// The list of extensions.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { buildLabel, count, micros } from "../lib/format.js";
import { href } from "../lib/links.js";
import { recentShare } from "../ui/charts.js";
import { code, empty, heading, link } from "../ui/content.js";
import { pagedList, sliceOf, table } from "../ui/lists.js";
import { describeKind, listerInUse, stateBadges } from "./extension/status.js";
import { dropZone } from "./extension/upload.js";

/** @param {Extension} extension */
const identify = (extension) => `${extension.class} ${describeKind(extension)}`;

/** @param {Page} page */
export const extensionsView = (page) => [
  heading(
    "Extensions",
    "Filters decide which messages a subscription gets. Listers decide which topics a client sees.",
  ),
  dropZone(page),
  pagedList(page, {
    noun: "extensions",
    async load(slice) {
      const [extensions, lister] = await Promise.all([get("extensions"), listerInUse(page)]);
      const rows = extensions.map((extension) => ({ ...extension, lister }));
      return sliceOf(rows, slice, (row) => `${identify(row)} ${buildLabel(row)} ${row.crc32} ${row.sha256}`);
    },
    none: () => empty("extensions", "No extensions yet", "Start one with ", code("weir new"), "."),
    render: (rows) =>
      table(rows, identify, [
        [
          "Class",
          (row) => [
            link(row.class, href("extension", { class: row.class, scope: row.scope })),
            h("small", "", describeKind(row)),
          ],
        ],
        ["State", (row) => stateBadges(row, row.lister)],
        ["Version", (row) => code(buildLabel(row))],
        ["CRC", (row) => (row.crc32 ? code(row.crc32) : "–"), "fit"],
        [
          "Accepted lately",
          ({ class: name, scope, counts }) => (counts ? recentShare(`${name} ${scope}`, counts) : "–"),
        ],
        ["Evaluations", ({ counts }) => count(counts?.messages), "number"],
        ["Failed", ({ counts }) => count(counts?.broke), "number"],
        ["p99", ({ counts }) => micros(counts?.["p99-micros"]), "number"],
      ]),
  }),
];
