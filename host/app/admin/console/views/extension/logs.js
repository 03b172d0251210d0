// The log of an extension, newest line first.

import { lines } from "../../lib/api.js";
import { h, rolling } from "../../lib/dom.js";
import { buildLabel, time } from "../../lib/format.js";
import { badge, empty } from "../../ui/content.js";
import { pagedList, sliceOf, table } from "../../ui/lists.js";

/** @type {Record<string, Tone>} */
const TONES = { error: "bad", warn: "warn", info: "info" };

/** weir logs an entry as one line. This starts a new one after each escaped line break, and for each frame of a backtrace.
 * @param {string} text */
const unfolded = (text) => text.replaceAll("\\n", "\\n\n").replaceAll(" <- ", "\n  <- ");

/** @param {Page} page
 * @param {string} name */
export const logsTab = (page, name) =>
  pagedList(page, {
    noun: "log lines",
    async load(slice) {
      /** @type {LogLine[]} */
      const all = [];
      for await (const group of lines("extensions/{class}/logs", { class: name, lines: 1000 }, page.signal))
        all.push(...group);
      return sliceOf(all.reverse(), slice, (line) => [line.level, line.about, line.text].join(" "));
    },
    none: () =>
      empty(
        "listing",
        "Nothing logged yet",
        "Call the SDK's log functions in the extension, and its lines appear here.",
      ),
    render: (rows) =>
      rolling(
        location.hash,
        table(rows, (line) => String(line.number), [
          ["Time", (line) => time(line.at), "fit"],
          ["Level", (line) => badge(line.level, TONES[line.level]), "fit"],
          ["Text", (line) => [h("code", "lines", unfolded(line.text)), h("small", "", line.about)]],
          ["Version", (line) => h("code", "muted", buildLabel(line)), "fit"],
        ]),
      ),
  });
