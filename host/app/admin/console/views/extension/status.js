// The state, statistics and versions of an extension.

import { get, post, revisionOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { bytes, count, micros, percent, plural, time } from "../../lib/format.js";
import { href } from "../../lib/links.js";
import { isViewer } from "../../lib/session.js";
import { badge, card, code, facts, link, notice, padded, stat } from "../../ui/content.js";
import { button } from "../../ui/controls.js";
import { table } from "../../ui/lists.js";
import { acceptRollback, isStep, remove, rollBack } from "./changes.js";

/** @typedef {import("../../ui/recovery.js").RecoveryPanel} RecoveryPanel */

/** @param {Extension} extension */
export const describeKind = ({ kinds, form, scope }) =>
  [kinds.join(" and "), form, scope].filter(Boolean).join(" · ");

/** Returns the class of the lister in use.
 * @param {Page} page */
export const listerInUse = async ({ signal }) => (await get("listing/lister", {}, signal)).class;

/** @param {Extension} extension
 * @param {string} lister The class of the lister in use. */
export function stateBadges(extension, lister) {
  const { class: name, scope, status, trial, candidate } = extension;
  const isLister = name === lister && !scope;
  const active = isStep(extension) || isLister ? badge("active", "good") : badge("not in use");
  const inactive = status === "unconfigured" ? badge("unconfigured") : badge("inactive", "bad");
  return h(
    "span",
    "chips",
    status === "active" ? active : inactive,
    isLister && badge("lister in use", "info"),
    trial && badge(`on trial: ${count(trial.judged)} of ${count(trial.messages)}`, "warn"),
    candidate && badge("candidate", "info"),
  );
}

/** @param {Page} page
 * @param {Extension} extension
 * @param {RecoveryPanel} panel */
function versionsCard({ session }, extension, panel) {
  const { candidate, kept = [], "taken-back": rolledBack = [] } = extension;
  const rows = [
    ...(candidate
      ? [{ ...candidate, role: badge("candidate", "info"), at: candidate.since, reason: candidate.source }]
      : []),
    { ...extension, role: badge("active", "good"), at: extension.since, reason: extension.source },
    ...kept.map((build) => ({
      ...build,
      role: badge("previous"),
      at: build.since,
      reason: build.until ? `Active until ${time(build.until)}: ${build.reason}` : build.reason,
    })),
    ...rolledBack.map((build) => ({ ...build, role: badge("rolled back", "bad") })),
  ];
  const disabled = session["read-only"];
  const isRestored = !extension.scope && !disabled && rolledBack[0]?.at >= extension.since;
  const again = { class: extension.class, to: extension.sha256, expect: revisionOf(extension) };
  const repeat = () => post("extensions/{class}/rollback", again);
  return card(
    "Versions",
    !isViewer(session) && [
      isRestored && panel.showAgain(repeat),
      Boolean(extension["unaccepted-rollback"]) &&
        button("Accept rollback", () => acceptRollback(extension), { style: "small", disabled }),
      !extension.scope &&
        button("Roll back", () => rollBack(extension, panel), {
          style: "small",
          disabled: disabled || !kept.length,
        }),
      button("Remove", () => remove(extension), { style: "small danger", disabled }),
    ],
    table(rows, (row) => row.sha256 + row.at, [
      ["Role", (row) => row.role, "fit"],
      ["Version", (row) => row.version],
      ["CRC", (row) => code(row.crc32), "fit"],
      ["SHA-256", (row) => h("code", { title: row.sha256 }, row.sha256.slice(0, 16)), "fit"],
      ["Since", (row) => time(row.at), "fit"],
      ["Note", (row) => h("span", "muted", row.reason)],
    ]),
  );
}

/** @param {NonNullable<Extension["trial"]>} trial */
const trialCard = (trial) =>
  card(
    "Trial",
    `${count(trial.judged)} of ${plural(trial.messages, "message")} · ${count(trial.broke)} failed`,
    padded(
      h("progress", { max: trial.messages, value: trial.judged, "aria-label": "Trial progress" }),
      h(
        "small",
        "",
        `weir rolls this ${trial["of-configuration"] ? "configuration" : "version"} back if it fails too often on messages that the previous one can evaluate.`,
      ),
    ),
  );

/** @param {Page} page
 * @param {Extension} extension
 * @param {string} lister The class of the lister in use.
 * @param {RecoveryPanel} panel */
export function statusTab(page, extension, lister, panel) {
  const { counts, trial, state, size, "refers-to": target, "memory-limit": memoryLimit } = extension;
  return [
    extension["last-error"] && notice("warn", `Last refused change: ${extension["last-error"]}`),
    counts &&
      h(
        "div",
        "stats",
        isStep(extension)
          ? [
              stat(
                "Evaluations",
                count(counts.messages),
                `${count(counts.broke)} failed; retries count again`,
              ),
              stat(
                "Accepted",
                percent(counts.accepted, counts.messages),
                `${count(counts.rejected)} rejected`,
              ),
            ]
          : [
              stat("Listings", count(counts.answered), "since weir started"),
              stat("Calls", count(counts.calls), "since weir started"),
            ],
        stat("Median latency", micros(counts["p50-micros"]), "per call"),
        stat("p99 latency", micros(counts["p99-micros"]), "per call"),
      ),
    counts && page.session.mode === "gateway" && h("small", "", "Counts are those of this instance."),
    trial && trialCard(trial),
    counts && extension.form !== "built-in" && versionsCard(page, extension, panel),
    card(
      "Details",
      stateBadges(extension, lister),
      padded(
        facts({
          State: state !== "in-force" && state.replace(/^in-force/, "active"),
          Version: extension.version,
          "Refers to": target && link(target, href("extension", { class: target })),
          CRC: extension.crc32 && code(extension.crc32),
          "SHA-256": extension.sha256 && code(extension.sha256),
          Size: !!size && bytes(size),
          Reads:
            !!extension.reads?.length &&
            h(
              "span",
              "chips",
              extension.reads.map((name) => h("code", "chip", name)),
            ),
          Deadline: !!extension["deadline-micros"] && micros(extension["deadline-micros"]),
          "Memory in use":
            counts && !!memoryLimit && `${bytes(counts.memory)} in ${plural(counts.instances, "instance")}`,
          "Memory limit": !!memoryLimit && `${bytes(memoryLimit)} for each instance`,
          "Last failure": counts?.["last-broke"] && h("span", "lines", counts["last-broke"]),
        }),
      ),
    ),
  ];
}
