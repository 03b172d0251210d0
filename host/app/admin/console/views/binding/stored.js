// A binding as weir stores it: how to find it, and how to show it.

import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { fullTopic } from "../../lib/format.js";
import { isSameJson } from "../../lib/json.js";
import { href, queryString, targetOf } from "../../lib/links.js";
import { configSummary, describeTarget } from "../../ui/chain.js";
import { tabs } from "../../ui/content.js";

/** Returns the target that the address names, if any.
 * @param {Page} page
 * @returns {Target | undefined} */
export const addressedTarget = ({ params }) =>
  params.topic || params.pattern || params.group || params.required
    ? targetOf({ ...params, topic: params.topic && fullTopic(params.topic) })
    : undefined;

/** A required binding is identified by its name.
 * @param {Target} a
 * @param {Target} b */
export const isSameTarget = (a, b) =>
  a.required || b.required ? a.required === b.required : href("", targetOf(a)) === href("", targetOf(b));

/** @param {Target} target */
export const findBinding = async (target) =>
  (await get("bindings")).find((binding) => isSameTarget(binding, target));

/** Compares what two bindings do. Each can be listed, from a history or from the editor.
 * @param {Binding | null | undefined} a
 * @param {Binding | null | undefined} b */
export function isSameBinding(a, b) {
  const [one, other] = [a, b].map((it) =>
    it
      ? [
          queryString(targetOf(it)),
          it.filters.map((filter) => [filter.class, filter.config]),
          it["on-failure"],
          it.sees,
          it["all-consumers"] ?? false,
          it["except-roles"] ?? [],
          it["copies-in"] ?? [],
          it["no-copies-in"] ?? [],
        ]
      : null,
  );
  return isSameJson(one, other);
}

/** Describes what identifies a binding. The topics of a required one can change.
 * @param {Target} target */
export const describeIdentity = (target) =>
  describeTarget(target.required ? { required: target.required } : target);

/** The filters of a binding with their whole configurations, and its topics unless they identify it.
 * @param {Binding | null | undefined} binding */
export const bindingSummary = (binding) =>
  binding
    ? h(
        "div",
        "",
        binding.required && h("div", "", `On ${describeTarget(binding)}`),
        binding.filters.map((filter) => h("div", "row", filter.class, configSummary(filter.config, "whole"))),
        h(
          "small",
          "",
          `On failure: ${binding["on-failure"]}`,
          binding.sees && ` · sees the ${binding.sees}`,
          binding["all-consumers"] && " · all consumers",
          binding["except-roles"]?.length ? ` · except ${binding["except-roles"].join(", ")}` : null,
          binding["copies-in"]?.map((pattern) => ` · copies in ${pattern}`),
          binding["no-copies-in"]?.map((pattern) => ` · no copies in ${pattern}`),
        ),
      )
    : h("span", "muted", "No binding");

/** @param {Page} page
 * @param {Target} target */
export const bindingTabs = (page, target) =>
  tabs({ binding: "Settings", "binding/history": "History" }, page.path, (path) =>
    href(path, { ...target, from: page.params.from }),
  );
