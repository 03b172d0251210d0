// What a change of a binding would do to each subscription.

import { sendJson } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { count, plural, reasonOf } from "../../lib/format.js";
import { targetOf } from "../../lib/links.js";
import { notice } from "../../ui/content.js";
import { loading } from "../../ui/live.js";

const MAX_LISTED = 10;
const TIMEOUT_SECONDS = "25";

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

/** Returns an element that shows the preview of a removal once it arrives.
 * @param {Binding} binding */
export function removalPreview(binding) {
  const node = h("div", "stack", loading());
  sendJson("POST", "bindings/diff", { remove: [targetOf(binding)] }, { timeout: TIMEOUT_SECONDS }).then(
    (/** @type {ChangePreview} */ { subscriptions, unexamined, warnings }) => {
      const notices = [...unexamined, ...warnings].map((warning) => notice("warn", warning));
      fill(node, effects(subscriptions), notices);
    },
    (error) => fill(node, notice("warn", `No preview: ${reasonOf(error)}`)),
  );
  return node;
}
