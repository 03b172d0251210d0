// The part of the binding editor that stops it from overwriting a change that the user has not seen.

import { fill, h } from "../../lib/dom.js";
import { go, href, targetOf } from "../../lib/links.js";
import { card, notice, padded } from "../../ui/content.js";
import { button } from "../../ui/controls.js";
import { bindingSummary, findBinding, isSameTarget, revisionOf } from "./stored.js";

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

  /** Returns whether the active binding is the one that the user has seen, and shows it otherwise.
   * @param {Target} target */
  async function check(target) {
    const [seen, active] = [seenAt(target), await findBinding(target)];
    if (revisionOf(seen) === revisionOf(active)) {
      fill(node);
      return true;
    }
    const discard = () => go(href("binding", { ...targetOf(active ?? target), from: page.params.from }));
    const keep = () => {
      base = active;
      fill(node);
      node.closest("form")?.requestSubmit();
    };
    fill(
      node,
      notice("bad", `${describe(seen, active)} Nothing was changed, and your input is still in the form.`),
      card(
        "Active binding",
        [
          button("Discard my input", discard, { style: "small" }),
          active?.origin !== "file" &&
            button(active ? "Replace it with mine" : "Create it again", keep, { style: "small danger" }),
        ],
        padded(bindingSummary(active)),
      ),
    );
    node.scrollIntoView({ block: "nearest" });
    return false;
  }

  return { node, check, seenAt, base: () => base };
}
