// The state, statistics and versions of an extension.

import { call, classPath, get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { buildLabel, bytes, count, micros, percent, plural, time } from "../../lib/format.js";
import { go, href } from "../../lib/links.js";
import { isViewer } from "../../lib/session.js";
import { badge, card, code, facts, link, notice, padded, stat } from "../../ui/content.js";
import { button, checkbox } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { table } from "../../ui/lists.js";

/** @param {Extension} extension */
export const describeKind = ({ kinds, form, scope }) =>
  [kinds.join(" and "), form, scope].filter(Boolean).join(" · ");

/** Returns the class of the lister in use.
 * @param {Page} page */
export const listerInUse = async ({ signal }) => (await get("listing/lister", {}, signal)).class;

/** @param {Extension} extension
 * @param {string} lister The class of the lister in use. */
export function stateBadges({ class: name, scope, status, trial, candidate }, lister) {
  const inactive = status === "unconfigured" ? badge("unconfigured") : badge("inactive", "bad");
  return h(
    "span",
    "chips",
    status === "active" ? badge("active", "good") : inactive,
    name === lister && !scope && badge("lister in use", "info"),
    trial && badge(`trial ${percent(trial.judged, trial.messages)}`, "warn"),
    candidate && badge("candidate", "info"),
  );
}

/** @param {Extension} extension */
function acceptRollback(extension) {
  const body = [
    h(
      "p",
      "",
      `A failed trial has restored this ${extension["unaccepted-rollback"]}. `,
      "Subscriptions that may never have run with it are paused, and resume if you accept it.",
    ),
  ];
  confirm({ title: `Accept the rollback of ${extension.class}?`, body, label: "Accept" }, async () => {
    const active = await call("POST", `${classPath(extension.class)}/rollback`, { accept: true });
    return `Accepted ${buildLabel(active)}`;
  });
}

/** @param {Extension} extension */
function rollBack(extension) {
  const force = checkbox("Even if the previous version rejects a binding's configuration");
  const body = [
    h(
      "p",
      "",
      "The previous version replaces ",
      code(buildLabel(extension)),
      " at once. Messages that were already rejected stay acknowledged.",
    ),
    force.node,
  ];
  confirm({ title: `Roll back ${extension.class}?`, body, label: "Roll back" }, async () => {
    // A failed trial rolls back by itself, perhaps while this dialog is open.
    const now = await call("GET", classPath(extension.class));
    if (now.sha256 !== extension.sha256)
      throw new Error(`The active version has changed to ${buildLabel(now)}. Cancel, and check it first.`);
    const active = await call("POST", `${classPath(extension.class)}/rollback`, { force: force.read() });
    return `Rolled back to ${buildLabel(active)}`;
  });
}

/** @param {Extension} extension */
function remove({ class: name, scope }) {
  const force = checkbox("Even if it is in use, which can pause delivery or stop listings");
  confirm(
    {
      title: `Remove ${name}?`,
      body: [h("p", "", "To use it again, you must upload it again."), force.node],
      label: "Remove",
    },
    async () => {
      await call("DELETE", classPath(name), { scope, force: force.read() });
      go(href("extensions"));
      return `${name} removed`;
    },
  );
}

/** @param {Page} page
 * @param {Extension} extension */
function versionsCard({ session }, extension) {
  const { candidate, kept = [], "taken-back": rolledBack = [] } = extension;
  const rows = [
    ...(candidate
      ? [{ ...candidate, role: badge("candidate", "info"), at: candidate.since, reason: candidate.source }]
      : []),
    { ...extension, role: badge("active", "good"), at: extension.since, reason: extension.source },
    ...kept.map((build) => ({ ...build, role: badge("previous"), at: build.until ?? build.since })),
    ...rolledBack.map((build) => ({ ...build, role: badge("rolled back", "bad") })),
  ];
  const disabled = session["read-only"];
  return card(
    "Versions",
    !isViewer(session) && [
      Boolean(extension["unaccepted-rollback"]) &&
        button("Accept rollback", () => acceptRollback(extension), { style: "small", disabled }),
      !extension.scope &&
        button("Roll back", () => rollBack(extension), {
          style: "small",
          disabled: disabled || !kept.length,
        }),
      button("Remove", () => remove(extension), { style: "small danger", disabled }),
    ],
    table(rows, (row) => row.sha256 + row.at, [
      ["Role", (row) => row.role, "fit"],
      ["Version", (row) => row.version],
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
 * @param {string} lister The class of the lister in use. */
export function statusTab(page, extension, lister) {
  const { counts, trial, state, size, "refers-to": target, "memory-limit": memoryLimit } = extension;
  return [
    extension["last-error"] && notice("warn", `Last refused change: ${extension["last-error"]}`),
    counts &&
      h(
        "div",
        "stats",
        extension.kinds.some((kind) => kind !== "lister")
          ? [
              stat("Evaluated", count(counts.messages), `${count(counts.broke)} failed`),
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
    trial && trialCard(trial),
    counts && extension.form !== "built-in" && versionsCard(page, extension),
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
