/** The conformance lister, which does what the request's property `do` says. */

import { defineLister, Table } from "weir";

export default defineLister(
  {
    class: "conformance.Lister",
    config: { key: { type: "string", default: "team" } },
    setup: ({ key }) => ({ key, catalogue: key === "table" ? new Table("catalogue", ["team"]) : undefined }),
  },
  ({ namespace, mode, role = "missing", properties }, topics, config) => {
    const { arg = "" } = properties;
    const selected = topics.withProperty(config.key, arg);
    const gold = topics.withProperty("tier", "gold");
    if (config.catalogue) return topics.inTable(config.catalogue, "team", arg, "topic");
    switch (properties.do) {
      case "all":
        return topics.all();
      case "property":
        return selected;
      case "union":
        return selected.union(gold);
      case "intersect":
        return selected.intersection(gold);
      case "difference":
        return selected.difference(gold);
      case "matching":
        return topics.matching(arg);
      case "page":
        return topics.named(topics.all().names(1, 2));
      case "request":
        return topics.withProperty("request", `${namespace} ${mode} ${role}`);
      default:
        throw new Error("thrown on purpose");
    }
  },
);
