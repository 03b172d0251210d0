// The form that finds the history of a binding. A deleted binding is in no list.

import { get } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { count, shortTopic } from "../../lib/format.js";
import { go, href, targetOf } from "../../lib/links.js";
import { card, link, notice, padded } from "../../ui/content.js";
import { actionForm, submit } from "../../ui/controls.js";
import { describeIdentity } from "./stored.js";
import { targetEditor } from "./target.js";

const MAX_NAMED = 10;
const MAX_RECORDS = 1000;

/** @param {Target} target */
const nameOf = ({ required, topic, pattern, group }) => required ?? topic ?? pattern ?? group ?? "";

/** @param {string} a
 * @param {string} b */
function commonPrefix(a, b) {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}

/** Lists the bindings that exist or were deleted lately, those with the most similar name first.
 * @param {Target} wanted */
async function alternatives(wanted) {
  const [bindings, records] = await Promise.all([get("bindings"), get("audit", { limit: MAX_RECORDS })]);
  const existing = bindings
    .filter(({ origin }) => origin !== "file")
    .map((it) => ({
      name: nameOf(it),
      node: link(describeIdentity(it), href("binding/history", targetOf(it))),
    }));
  const removals = Map.groupBy(
    records.filter(({ action }) => action === "binding.remove"),
    ({ target, detail }) => `Deleted: ${shortTopic(target)}, ${detail}`,
  );
  const deleted = [...removals].map(([text, all]) => {
    // An old record lacks the binding's id.
    const id = all.find((record) => record.binding)?.binding;
    return { name: all[0].target, node: id ? link(text, href("binding/history", id)) : text };
  });
  const likeness = (/** @type {{ name: string }} */ { name }) => commonPrefix(name, nameOf(wanted));
  const all = [...deleted, ...existing].sort((a, b) => likeness(b) - likeness(a));
  return (
    all.length > 0 && [
      " These have one:",
      all.slice(0, MAX_NAMED).map(({ node }) => h("div", "", node)),
      all.length > MAX_NAMED && h("div", "muted", `And ${count(all.length - MAX_NAMED)} more.`),
    ]
  );
}

/** @param {Page} page */
export function lookupForm(page) {
  const [target, miss] = [targetEditor(page.params, "lookup"), h("div")];

  async function show() {
    fill(miss);
    const wanted = targetOf(target.read());
    if ((await get("bindings/history", wanted)).length) return go(href(page.path, wanted));
    const text = `There is no history for ${describeIdentity(wanted)}.`;
    fill(miss, notice("bad", text));
    fill(miss, notice("bad", text, await alternatives(wanted)));
  }

  const form = actionForm(show, [target.node, miss], submit("Show history"));
  return h("div", "columns", card("Target", null, padded(form)));
}
