import { defineLister } from "weir";

export default defineLister({ class: "{{class}}", version: "0.1.0" }, (request, topics) => {
  const shared = topics.withProperty("team", "all");
  const { team } = request.properties;
  return team === undefined ? shared : shared.union(topics.withProperty("team", team));
});
