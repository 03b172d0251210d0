// Fields that suggest names.

import { get } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { splitTopic } from "../lib/format.js";
import { field, param, select, uniqueId } from "./controls.js";
import { sliceOf } from "./lists.js";

const TYPING_PAUSE_MS = 250;
const MAX_SUGGESTIONS = 20;
const SUGGESTIONS_LIFETIME_MS = 30_000;
const DEFAULT_NAMESPACE = "public/default";

const namespaces = async () => (await get("tenants")).flatMap((tenant) => tenant.namespaces);

/** @param {string[]} names */
const preferred = (names) => (names.includes(DEFAULT_NAMESPACE) ? DEFAULT_NAMESPACE : (names[0] ?? ""));

/** @param {string} label
 * @param {HTMLInputElement} control
 * @param {(typed: string) => Promise<string[]>} load */
export function suggesting(label, control, load) {
  const list = h("datalist", { id: uniqueId() });
  control.setAttribute("list", list.id);
  let timer = 0;
  control.onfocus = control.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(async () => {
      if (document.activeElement !== control) return;
      // A name can be typed without suggestions, and submitting it reports any error.
      const names = await load(control.value.trim()).catch(() => []);
      fill(
        list,
        names.map((value) => h("option", { value })),
      );
    }, TYPING_PAUSE_MS);
  };
  const node = field(label, control);
  node.append(list);
  return node;
}

/** Returns a source of suggestions: namespaces, which it loads once, and the topics of the one that was typed. */
export function topicSuggestions() {
  /** @type {string[] | undefined} */
  let known;
  return async (/** @type {string} */ typed) => topicNames(typed, (known ??= await namespaces()));
}

/** @param {string} typed
 * @param {string[]} known */
async function topicNames(typed, known) {
  const { namespace, local } = typed.includes("/")
    ? splitTopic(typed)
    : { namespace: preferred(known), local: typed };
  const topics = known.includes(namespace)
    ? (await get("topics", { namespace, search: local, limit: MAX_SUGGESTIONS })).topics
    : [];
  return [...topics.map(({ name }) => name), ...known.map((name) => `persistent://${name}/`)];
}

/** @param {string} topic */
export const subscriptionNames = async (topic) =>
  topic ? (await get("subscriptions", { topic })).map(({ name }) => name) : [];

/** Returns a source of suggestions: the subscriptions of a topic that contain the typed text. It reuses the names,
 * because weir asks every partition for them.
 * @param {() => string} currentTopic */
export function subscriptionSuggestions(currentTopic) {
  /** @type {{ topic: string, at: number, names: Promise<string[]> } | undefined} */
  let known;
  return async (/** @type {string} */ typed) => {
    const topic = currentTopic();
    if (known?.topic !== topic || Date.now() - known.at > SUGGESTIONS_LIFETIME_MS)
      known = { topic, at: Date.now(), names: subscriptionNames(topic) };
    return sliceOf(await known.names, { search: typed, offset: 0, limit: MAX_SUGGESTIONS }, String).rows;
  };
}

/** Returns the fields for the parameters `topic` and `subscription`.
 * @param {Page} page
 * @param {("topic" | "subscription")[]} needed */
export function topicFields(page, needed) {
  const control = (/** @type {typeof needed[0]} */ name) =>
    param(page, name, needed.includes(name) ? { required: true } : { placeholder: `All ${name}s` });
  const topic = control("topic");
  const topicField = suggesting("Topic", topic, topicSuggestions());
  topicField.classList.add("wide");
  return [
    topicField,
    suggesting(
      "Subscription",
      control("subscription"),
      subscriptionSuggestions(() => topic.value.trim()),
    ),
  ];
}

/** Returns the control for the parameter `namespace`. Its value is empty if the role administers none.
 * @param {Page} page */
export async function namespacePicker(page) {
  // The cluster behind a gateway may refuse to list its tenants. A namespace can then still be typed.
  const known = await namespaces().catch(() => null);
  const value = page.params.namespace ?? preferred(known ?? [DEFAULT_NAMESPACE]);
  const attributes = {
    name: "namespace",
    "aria-label": "Namespace",
    "data-focus": "Namespace",
    required: true,
    value,
  };
  return known
    ? select(
        [...new Set([...known, value])].map((name) => [name]),
        attributes,
      )
    : param(page, "namespace", attributes);
}
