// The building blocks of a page.

import { ApiError } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { reasonOf } from "../lib/format.js";
import { icon } from "./icons.js";

/** @type {Record<string, Tone>} */
const OUTCOME_TONES = {
  accept: "good",
  accepted: "good",
  acknowledged: "good",
  reject: "info",
  rejected: "info",
  reschedule: "warn",
  rescheduled: "warn",
  delivered: "warn",
  paused: "warn",
  withheld: "bad",
  broke: "bad",
  failed: "bad",
  discarded: "bad",
  quarantined: "bad",
};

/** @type {Record<string, string>} */
const OUTCOME_LABELS = {
  broke: "failed",
  "not-asked": "not called",
  delivered: "delivered after a failure",
  "before-begin": "older than the subscription",
  "behind-seek": "skipped by a seek",
  out: "not yet acknowledged",
  waits: "waiting for a consumer",
  "in-line": "blocked by its key",
  judging: "being evaluated",
};

/** @param {string} title
 * @param {Child} subtitle
 * @param {Child[]} actions */
export const heading = (title, subtitle, ...actions) =>
  h(
    "header",
    "heading",
    h("div", "", h("h1", "", title), h("p", "muted", subtitle)),
    h("div", "row", actions),
  );

/** @param {string} title
 * @param {Child} aside
 * @param {Child[]} content */
export const card = (title, aside, ...content) =>
  h(
    "section",
    { class: "card", "aria-label": title, "data-key": title },
    h("header", "", h("h2", "", title), h("div", "row muted", aside)),
    content,
  );

/** @param {Child[]} content */
export const padded = (...content) => h("div", "padded stack", content);

/** @param {string} label
 * @param {string} value
 * @param {Child} note
 * @param {Child} [graphic] */
export const stat = (label, value, note, graphic) =>
  h(
    "div",
    { class: "card stat", role: "group", "aria-label": label },
    h("span", "", label),
    h("strong", "", value),
    h("small", "", note),
    graphic,
  );

/** @param {Child} text
 * @param {Tone} tone */
export const badge = (text, tone = "plain") => h("span", `badge ${tone}`, text);

/** A badge for a verdict, an outcome or a delivery state.
 * @param {string} name */
export const outcome = (name) => badge(OUTCOME_LABELS[name] ?? name, OUTCOME_TONES[name]);

/** @param {Child} text */
export const code = (text) => h("code", "", text);

/** @param {Child} text
 * @param {string} href
 * @param {string} [style] */
export const link = (text, href, style) => h("a", { href, class: style }, text);

/** @param {Record<string, string> | null} properties */
export function chips(properties) {
  const pairs = Object.entries(properties ?? {});
  return pairs.length
    ? h(
        "span",
        "chips",
        pairs.map(([name, value]) => h("code", "chip", h("span", "muted", `${name}=`), value)),
      )
    : "–";
}

/** A list of labelled values, without those that are empty.
 * @param {Record<string, Child>} values */
export const facts = (values) =>
  h(
    "dl",
    "facts",
    Object.entries(values).map(
      ([label, value]) => value && h("div", { "data-key": label }, h("dt", "", label), h("dd", "", value)),
    ),
  );

/** @param {Tone} tone
 * @param {Child[]} content */
export const notice = (tone, ...content) =>
  h(
    "div",
    { class: `notice ${tone}`, role: tone === "bad" && "alert" },
    icon(tone === "bad" || tone === "warn" ? "alert" : "info"),
    h("div", "", content),
  );

/** What the user can do in the console, for each code of an error or a pause. A reason names only commands.
 * @type {Record<string, string>} */
const REMEDIES = {
  "needs-permission": "Sign in with another role, or ask the tenant's admin for a grant.",
  "needs-superuser": "Sign in as a superuser.",
  "missing-class": "The Extensions page lists the classes, and takes uploads.",
};

/** @param {string | null | undefined} errorCode */
export const remedy = (errorCode) =>
  errorCode && REMEDIES[errorCode] && h("div", "muted", REMEDIES[errorCode]);

/** @param {unknown} error */
export const failure = (error) =>
  notice("bad", reasonOf(error), error instanceof ApiError && remedy(error.code));

export const draftNotice = () =>
  notice("plain", "This is your unsaved input from before you signed in again.");

/** An empty state, which says what to do next.
 * @param {import("./icons.js").Icon} symbol
 * @param {string} title
 * @param {Child[]} advice */
export const empty = (symbol, title, ...advice) =>
  h("div", "empty", icon(symbol), h("strong", "", title), h("p", "muted", advice));

/** @param {string} purpose */
export const needsToken = (purpose) => empty("lock", "The admin token is required", `Sign in to ${purpose}.`);

/** @param {string} subject */
export const needsContent = (subject) =>
  empty(
    "lock",
    `Your role cannot see ${subject}`,
    "A read-only role has no access to the content of messages.",
  );

/** The role that made a change, and where the change came from.
 * @param {{ role: string | null, source: string }} change */
export const author = ({ role, source }) => (role ? [role, h("small", "", source)] : source);

/** @param {Record<string, string>} labels
 * @param {string} current
 * @param {(name: string) => string} address */
export const tabs = (labels, current, address) =>
  h(
    "nav",
    { class: "tabs", "aria-label": "Sections" },
    Object.entries(labels).map(([name, label]) =>
      h(
        "a",
        { href: address(name), "aria-current": name === current && "page", "data-focus": `tab ${name}` },
        label,
      ),
    ),
  );
