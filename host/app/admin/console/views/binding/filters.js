// The part of the binding editor that chooses, orders and configures filters.

import { edited, fill, h } from "../../lib/dom.js";
import { settingsEditor } from "../../ui/class-settings.js";
import { card, padded } from "../../ui/content.js";
import { button, iconButton, select } from "../../ui/controls.js";

const DEFAULT_FILTER = { class: "weir.Cel", config: {} };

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

    /** The input for each class that has been chosen here.
     * @type {Map<string, Editor<Filter>>} */
    const earlier = new Map();

    /** @param {Filter} chosen */
    function configure(chosen) {
      const editor =
        earlier.get(chosen.class) ?? settingsEditor(chosen, classes.get(chosen.class), "this binding");
      earlier.set(chosen.class, editor);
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
