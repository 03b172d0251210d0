// Mistakes in the binding editor, named in the terms of its form.

import { isInvalid, post } from "../../lib/api.js";
import { reasonOf } from "../../lib/format.js";

/** Refuses a transform in a binding that is neither required nor for one subscription.
 * @param {Binding} binding
 * @param {Extension[]} extensions */
export function checkTransforms({ filters, required, subscription }, extensions) {
  const isTransform = (/** @type {Filter} */ filter) =>
    extensions.some((it) => it.class === filter.class && !it.scope && it.kinds.includes("transform"));
  const transform = filters.find(isTransform);
  if (transform && !required && !subscription)
    throw new Error(
      `${transform.class} is a transform. Choose a topic or a pattern, and enter a name under Required binding to hide fields, or under Subscription to change only what that one receives.`,
    );
}

/** Returns weir's refusal of a binding, with the number of the filter if only that one causes it. weir names only the
 * class, which several filters can have.
 * @param {Binding} binding
 * @param {unknown} error */
export async function locate(binding, error) {
  const { filters } = binding;
  if (!isInvalid(error) || new Set(filters.map((filter) => filter.class)).size === filters.length)
    return error;
  const isCause = (/** @type {Filter} */ filter) =>
    post("bindings/preview", { count: 1 }, { ...binding, filters: [filter] }).then(
      () => false,
      (own) => reasonOf(own) === reasonOf(error),
    );
  const causes = [];
  for (const filter of filters) causes.push(await isCause(filter));
  if (!causes.includes(true) || !causes.includes(false)) return error;
  return new Error(`Filter ${causes.indexOf(true) + 1}: ${reasonOf(error)}`, { cause: error });
}
