// The configuration of one use of a class: by a binding, or as the lister.

import { schemaOf } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { failure, notice, padded } from "./content.js";
import { checkbox } from "./controls.js";
import { loading } from "./live.js";
import { configEditor } from "./schema-form.js";

/** @param {Filter} filter
 * @param {Extension | undefined} extension
 * @param {string} use
 * @returns {Editor<Filter>} */
export function settingsEditor(filter, extension, use) {
  const own = checkbox(
    `Configure for ${use}, instead of using the class's configuration`,
    filter.config != null,
  );
  const body = h("div", { class: "stack", hidden: !own.read() }, loading());
  const initial = filter.config ?? extension?.config ?? {};
  /** @type {Editor | undefined} */
  let config;

  /** @param {Schema} schema
   * @param {Child} [problem] */
  function show(schema, problem) {
    config = configEditor(schema, initial);
    fill(body, problem, config.node);
  }

  if (extension) schemaOf(filter.class).then(show, (error) => show({}, failure(error)));
  else show({});
  own.node.oninput = () => {
    body.hidden = !own.read();
  };
  return {
    node: padded(!extension && notice("warn", `${filter.class} is not registered.`), own.node, body),
    read: () => ({ class: filter.class, config: own.read() ? (config?.read() ?? initial) : undefined }),
  };
}
