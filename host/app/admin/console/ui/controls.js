// Buttons, fields and forms.

import { ApiError } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { go, href } from "../lib/links.js";
import { failure } from "./content.js";
import { icon } from "./icons.js";

let lastId = 0;
export const uniqueId = () => `id-${++lastId}`;

/** @param {string} label
 * @param {() => unknown} onclick
 * @param {{ style?: string, disabled?: boolean }} options */
export const button = (label, onclick, { style = "", disabled } = {}) =>
  h("button", { type: "button", class: `button ${style}`, "data-key": label, disabled, onclick }, label);

/** @param {import("./icons.js").Icon} symbol
 * @param {string} label
 * @param {() => unknown} onclick */
export const iconButton = (symbol, label, onclick) =>
  h(
    "button",
    { type: "button", class: "button quiet", "aria-label": label, title: label, onclick },
    icon(symbol),
  );

/** @param {string} label */
export const submit = (label, style = "primary") =>
  h("button", { class: `button ${style}`, "data-focus": label }, label);

/** @param {import("../lib/dom.js").Attributes} attributes */
export const input = (attributes) =>
  h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

/** @param {string[][]} options Each has a value, and a label if that differs.
 * @param {import("../lib/dom.js").Attributes} attributes */
export const select = (options, attributes = {}) =>
  h(
    "select",
    attributes,
    options.map(([value, label]) => h("option", { value }, label ?? value)),
  );

/** @param {string} label
 * @param {HTMLElement} control
 * @param {Child} [hint] */
export function field(label, control, hint) {
  control.id = uniqueId();
  control.dataset.focus = label;
  if (hint) control.setAttribute("aria-describedby", `${control.id}-hint`);
  return h(
    "div",
    "field",
    h("label", { for: control.id }, label),
    control,
    hint && h("small", { id: `${control.id}-hint` }, hint),
  );
}

/** @param {string} label */
export function checkbox(label, checked = false) {
  const box = h("input", { type: "checkbox", checked });
  return { node: h("label", "checkbox", box, label), read: () => box.checked };
}

/** Returns a checkbox that appears once weir has refused a change that can be forced. */
export function override() {
  const [node, box] = [h("div"), checkbox("Do it anyway")];
  /** @template T
   * @param {(isOverridden: boolean) => Promise<T>} request */
  const send = (request) =>
    request(box.read()).catch((error) => {
      if (error instanceof ApiError && error.code === "needs-force") fill(node, box.node);
      throw error;
    });
  return { node, send };
}

/** Returns a typed or pasted name without the white space around it. A name that a link has supplied stays as it is.
 * @param {string} value
 * @param {string} [initial] */
export const typedName = (value, initial) => (value === initial ? value : value.trim());

/** A form that runs one action at a time, and shows its error without losing the input.
 * @param {() => unknown} action
 * @param {Child} fields
 * @param {Child[]} buttons */
export function actionForm(action, fields, ...buttons) {
  const error = h("div");
  const form = h("form", "stack", fields, error, h("div", "row actions", buttons));
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    fill(error);
    try {
      await action();
    } catch (cause) {
      fill(error, failure(cause));
    }
    form.ariaBusy = null;
  };
  return form;
}

/** An input for a parameter of the view.
 * @param {Page} page
 * @param {string} name
 * @param {import("../lib/dom.js").Attributes} [attributes] */
export const param = (page, name, attributes) => input({ name, value: page.params[name], ...attributes });

/** A form whose named fields become the parameters of the view. All but those with `data-exact` are names.
 * @param {Page} page
 * @param {string} label
 * @param {Child[]} fields */
export function queryForm(page, label, ...fields) {
  const form = h("form", "card padded query", fields, submit(label));
  form.onsubmit = (event) => {
    event.preventDefault();
    const entries = [...new FormData(form)].map(([name, value]) => [
      name,
      form.querySelector(`[name="${name}"][data-exact]`)
        ? value
        : typedName(String(value), page.params[name]),
    ]);
    go(href(page.path, Object.fromEntries(entries)));
  };
  return form;
}
