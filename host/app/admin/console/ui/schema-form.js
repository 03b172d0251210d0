// Forms generated from a JSON Schema. Whatever a form cannot hold without loss is edited as JSON, and weir validates
// the result. An editor reads `undefined` if its value is not set.

import { edited, fill, h } from "../lib/dom.js";
import { reasonOf } from "../lib/format.js";
import { isObject, parse, plain, pretty } from "../lib/json.js";
import { code, failure } from "./content.js";
import { button, field, iconButton, input, select } from "./controls.js";

/** @typedef {{ name: string, schema: Schema, required: boolean }} Slot */

/** @param {Slot} slot */
const hint = ({ schema }) =>
  schema.description?.split("`").map((part, index) => (index % 2 ? code(part) : part));

/** @param {Slot} slot */
function placeholder({ schema, required }) {
  if (schema.default !== undefined) return `Default: ${plain(schema.default)}`;
  return required ? "Required" : "Not set";
}

/** @param {Slot} slot
 * @param {string} value */
const textArea = (slot, value) =>
  h("textarea", {
    rows: Math.min(16, value.split("\n").length),
    spellcheck: "false",
    placeholder: placeholder(slot),
    value,
  });

/** @param {Slot} slot
 * @param {unknown} [value]
 * @returns {Editor} */
export function jsonEditor(slot, value) {
  const area = textArea(slot, pretty(value));
  function read() {
    try {
      return area.value.trim() ? parse(area.value) : undefined;
    } catch (cause) {
      throw new Error(`${slot.name} is not valid JSON: ${reasonOf(cause)}`, { cause });
    }
  }
  return { node: field(`${slot.name} (JSON)`, area, hint(slot)), read };
}

/** @param {Slot} slot
 * @param {string | undefined} value */
function textEditor(slot, value) {
  const area = textArea(slot, value ?? "");
  const initial = area.value;
  return {
    node: field(slot.name, area, hint(slot)),
    read: () => (area.value === initial ? value : area.value || undefined),
  };
}

/** @param {Slot} slot
 * @param {unknown} value */
function numberEditor(slot, value) {
  const box = input({ class: "mono", value: plain(value), placeholder: placeholder(slot) });
  function read() {
    const text = box.value.trim();
    if (!text) return undefined;
    if (!/^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i.test(text))
      throw new Error(`${slot.name} must be a number, such as 42.`);
    return JSON.rawJSON(text);
  }
  return { node: field(slot.name, box, hint(slot)), read };
}

/** @param {Slot} slot
 * @param {unknown[]} choices
 * @param {unknown} value */
function choiceEditor(slot, choices, value) {
  const options = choices.map((choice, index) => [String(index), plain(choice)]);
  const box = select([["-1", placeholder(slot)], ...options], { value: choices.indexOf(value) });
  return { node: field(slot.name, box, hint(slot)), read: () => choices[Number(box.value)] };
}

/** @param {Slot} slot
 * @param {Child[]} content */
const group = (slot, ...content) =>
  h("fieldset", "stack", h("legend", "", slot.name), h("small", "", hint(slot)), content);

/** @param {Slot} slot
 * @param {Record<string, unknown> | undefined} value */
function objectEditor(slot, value) {
  const given = new Map(Object.entries(value ?? {}));
  const { properties = {}, required = [] } = slot.schema;
  const members = [...new Set([...required, ...Object.keys(properties), ...given.keys()])].map((name) => ({
    name,
    ...editor({ name, schema: properties[name] ?? {}, required: required.includes(name) }, given.get(name)),
  }));
  const entries = () =>
    members.map(({ name, read }) => [name, read()]).filter(([, member]) => member !== undefined);
  const initial = pretty(entries());
  return {
    node: group(
      slot,
      members.length ? members.map(({ node }) => node) : h("p", "muted", "There are no settings."),
    ),
    read: () =>
      value || slot.required || pretty(entries()) !== initial ? Object.fromEntries(entries()) : undefined,
  };
}

/** @param {Slot} slot
 * @param {unknown[] | undefined} value */
function arrayEditor(slot, value) {
  /** @type {Set<Editor>} */
  const items = new Set();
  const list = h("div", "stack");
  const more = button(`Add to ${slot.name}`, () => add(undefined), { style: "small" });

  /** @param {unknown} initial */
  function add(initial) {
    const item = editor({ name: "Item", schema: slot.schema.items ?? {}, required: true }, initial);
    const row = h(
      "div",
      "item",
      item.node,
      iconButton("close", "Remove item", () => {
        items.delete(item);
        row.remove();
        edited(list);
        more.focus();
      }),
    );
    items.add(item);
    list.append(row);
    edited(list);
  }

  function read() {
    const values = [...items].map((item) => item.read());
    if (values.includes(undefined))
      throw new Error(`${slot.name} has an empty item. Fill it in or remove it.`);
    return value || slot.required || values.length ? values : undefined;
  }

  value?.forEach(add);
  return { node: group(slot, list, h("div", "", more)), read };
}

/** @param {Slot} slot
 * @param {unknown} value
 * @returns {Editor} */
function editor(slot, value) {
  const type = [slot.schema.type]
    .flat()
    .filter((name) => name !== "null")
    .join();
  const choices = slot.schema.enum ?? (type === "boolean" ? [true, false] : null);
  const isUnset = value === undefined;
  const isNumber = typeof value === "number" || JSON.isRawJSON(value);
  if (choices && (isUnset || choices.includes(value))) return choiceEditor(slot, choices, value);
  if (type === "string" && (isUnset || typeof value === "string")) return textEditor(slot, value);
  if ((type === "integer" || type === "number") && (isUnset || isNumber)) return numberEditor(slot, value);
  if (type === "array" && (isUnset || Array.isArray(value))) return arrayEditor(slot, value);
  if (slot.schema.properties && (isUnset || isObject(value))) return objectEditor(slot, value);
  return jsonEditor(slot, value);
}

/** An editor for a whole configuration, which can switch between the form and JSON.
 * @param {Schema} schema
 * @param {unknown} value
 * @returns {Editor} */
export function configEditor(schema, value) {
  const slot = { name: "Configuration", schema, required: true };
  let current = editor(slot, value ?? {});
  let isJson = false;
  const [body, error] = [h("div", "config", current.node), h("div")];

  function switchMode() {
    try {
      current = (isJson ? editor : jsonEditor)(slot, current.read());
    } catch (cause) {
      return fill(error, failure(cause));
    }
    isJson = !isJson;
    fill(error);
    fill(body, current.node);
    fill(toggle, isJson ? "Edit as a form" : "Edit as JSON");
  }

  const toggle = button("Edit as JSON", switchMode, { style: "text" });
  return {
    node: h("div", "stack", body, error, schema.properties && h("div", "", toggle)),
    read: () => current.read() ?? {},
  };
}
