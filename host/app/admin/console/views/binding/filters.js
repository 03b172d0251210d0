// The part of the binding editor that chooses, orders and configures filters.

import { classPath, get } from "../../lib/api.js";
import { edited, fill, h } from "../../lib/dom.js";
import { card, failure, notice, padded } from "../../ui/content.js";
import { button, checkbox, iconButton, select } from "../../ui/controls.js";
import { loading } from "../../ui/live.js";
import { configEditor } from "../../ui/schema-form.js";

const DEFAULT_FILTER = { class: "weir.Cel", config: {} };

/** @param {Filter} filter
 * @param {Extension | undefined} extension
 * @returns {Editor<Filter>} */
function settingsEditor(filter, extension) {
  const own = checkbox(
    "Configure for this binding, instead of using the class's configuration",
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

  if (extension) get(`${classPath(filter.class)}/schema`).then(show, (error) => show({}, failure(error)));
  else show({});
  own.node.oninput = () => {
    body.hidden = !own.read();
  };
  return {
    node: padded(!extension && notice("warn", `${filter.class} is not registered.`), own.node, body),
    read: () => ({ class: filter.class, config: own.read() ? (config?.read() ?? initial) : undefined }),
  };
}

/** @param {Extension[]} extensions
 * @param {Filter[]} initial
 * @returns {Editor<Filter[]>} */
export function filtersEditor(extensions, initial = [DEFAULT_FILTER]) {
  const classes = new Map(
    extensions
      .filter(({ kinds, scope }) => kinds.some((kind) => kind !== "lister") && !scope)
      .map((it) => [it.class, it]),
  );
  /** @type {WeakMap<Element, Editor<Filter>>} */
  const editors = new WeakMap();
  const list = h("ol", "stack filters");
  const changing = (/** @type {() => void} */ change) => () => {
    change();
    edited(list);
  };
  const more = button(
    "Add filter",
    changing(() => add(DEFAULT_FILTER).focus()),
    { style: "small" },
  );

  /** @param {Filter} filter */
  function add(filter) {
    const choice = select(
      [...new Set([...classes.keys(), filter.class])].map((name) => [name]),
      { "aria-label": "Class", value: filter.class },
    );
    const [item, body] = [h("li", "card"), h("div")];

    /** @param {Filter} chosen */
    function configure(chosen) {
      const editor = settingsEditor(chosen, classes.get(chosen.class));
      editors.set(item, editor);
      fill(body, editor.node);
    }

    choice.onchange = () =>
      configure({
        class: choice.value,
        config: classes.get(choice.value)?.form === "built-in" ? {} : undefined,
      });
    // Moving the neighbour instead of the item keeps the focus on the button.
    const buttons = [
      iconButton(
        "up",
        "Move up",
        changing(() => item.previousSibling && item.after(item.previousSibling)),
      ),
      iconButton(
        "down",
        "Move down",
        changing(() => item.nextSibling && item.before(item.nextSibling)),
      ),
      iconButton(
        "close",
        "Remove filter",
        changing(() => {
          item.remove();
          more.focus();
        }),
      ),
    ];
    fill(item, h("header", "", choice, buttons), body);
    configure(filter);
    list.append(item);
    return choice;
  }

  initial.forEach(add);
  return {
    node: card("Filters", more, padded(list)),
    read: () => [...list.children].flatMap((item) => editors.get(item)?.read() ?? []),
  };
}
