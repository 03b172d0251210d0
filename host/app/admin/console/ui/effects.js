// What a change would do to each subscription, and to topic listings.

import { post } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { count, plural, reasonOf } from "../lib/format.js";
import { notice } from "./content.js";
import { loading } from "./live.js";

const MAX_LISTED = 10;
export const TIMEOUT_SECONDS = "25";

/** Lists the existing subscriptions that would get other messages, those that lose most first.
 * @param {SubscriptionChange[]} subscriptions */
export function effects(subscriptions) {
  const changed = subscriptions
    .filter((row) => row.exists && row.different)
    .sort((a, b) => b["no-longer-accepted"] - a["no-longer-accepted"]);
  const lines = changed.slice(0, MAX_LISTED).map((row) => {
    const different = `${count(row.different)} of ${plural(row.after.messages, "recent message")}`;
    const lost = count(row["no-longer-accepted"]);
    return `For ${row.name}, ${different} would change; ${lost} would no longer be accepted.`;
  });
  if (changed.length > MAX_LISTED) lines.push(`And ${count(changed.length - MAX_LISTED)} more.`);
  const notes = new Set(subscriptions.flatMap((row) => row.notes).map((note) => `Note: ${note}.`));
  return [...lines, ...[...notes].slice(0, MAX_LISTED)].map((line) => h("small", "", line));
}

/** @param {ListingChange} change */
export const listingEffects = ({ summary, examples, warnings }) => [
  h("p", "", h("b", "", `${summary[0].toUpperCase()}${summary.slice(1)}.`)),
  examples.map((example) => h("small", "", example)),
  warnings.map((warning) => notice("warn", warning)),
];

/** @param {ChangePreview} preview */
export const previewFindings = ({ subscriptions, listings, unexamined, warnings }) => [
  effects(subscriptions),
  // The preview has the listings' warnings among its own.
  listings && listingEffects({ ...listings, warnings: [] }),
  [...unexamined, ...warnings].map((warning) => notice("warn", warning)),
];

/** @param {unknown} error */
export const noPreview = (error) => notice("warn", `No preview: ${reasonOf(error)}`);

/** Returns an element that shows a preview once it arrives.
 * @param {Promise<ChangePreview | null | undefined>} preview */
export function pendingPreview(preview) {
  const node = h("div", "stack", loading());
  void preview.then((it) => it && previewFindings(it), noPreview).then((content) => fill(node, content));
  return node;
}

/** @param {{ bindings?: Binding[], remove?: Target[] }} edits */
export const changePreview = (edits) =>
  pendingPreview(post("bindings/diff", { timeout: TIMEOUT_SECONDS }, edits));
