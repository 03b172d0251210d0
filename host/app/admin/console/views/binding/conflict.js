// The part of the binding editor that stops it from overwriting a change that the user has not seen.

import { revisionOf } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { go, href, targetOf } from "../../lib/links.js";
import { card, notice, padded } from "../../ui/content.js";
import { button } from "../../ui/controls.js";
import { bindingSummary, findBinding, isSameBinding, isSameTarget } from "./stored.js";

/** @typedef {{ target: Target, wanted?: Binding, retry: () => unknown }} Edit Without `wanted`, it is a deletion. */

/** @param {Binding | undefined} seen
 * @param {Binding | undefined} active */
function describe(seen, active) {
  if (!active) return "This binding was deleted after you opened it.";
  if (active.origin === "file")
    return "The configuration file has a binding for this target. Change it there.";
  return seen
    ? "This binding was changed after you opened it."
    : active.required
      ? "A required binding of this name exists."
      : "This target already has a binding.";
}

/** @param {Page} page
 * @param {Binding | undefined} base The binding from which the edit started. */
export function conflictGuard(page, base) {
  const node = h("div", "stack");
  // The target of a new binding can change.
  const seenAt = (/** @type {Target} */ target) => (base && isSameTarget(base, target) ? base : undefined);

  /** Compares the active binding with the one that the user has seen, and shows a conflict. There is none if the change
   * is in effect already.
   * @param {Edit} edit */
  async function showsConflict({ target, wanted, retry }) {
    const [seen, active] = [seenAt(target), await findBinding(target)];
    fill(node);
    if (revisionOf(seen) === revisionOf(active)) return false;
    if (isSameBinding(active, wanted) && active?.origin !== "file") {
      base = active;
      return false;
    }
    const discard = () => go(href("binding", { ...targetOf(active ?? target), from: page.params.from }));
    const insist = () => {
      base = active;
      fill(node);
      retry();
    };
    const [leave, proceed] = wanted
      ? ["Discard my input", active ? "Replace it with mine" : "Create it again"]
      : ["Keep it", "Delete it anyway"];
    const outcome = wanted
      ? "Nothing was changed, and your input is still in the form."
      : "It was not deleted.";
    fill(
      node,
      notice("bad", `${describe(seen, active)} ${outcome}`),
      card(
        "Active binding",
        [
          button(leave, discard, { style: "small" }),
          active?.origin !== "file" && button(proceed, insist, { style: "small danger" }),
        ],
        padded(bindingSummary(active)),
      ),
    );
    node.scrollIntoView({ block: "nearest" });
    return true;
  }

  return { node, showsConflict, seenAt, base: () => base };
}
