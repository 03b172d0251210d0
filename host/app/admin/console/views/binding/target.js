// The part of the binding editor that selects subscriptions.

import { h } from "../../lib/dom.js";
import { fullTopic } from "../../lib/format.js";
import { GROUP_RULE } from "../../ui/chain.js";
import { field, input, select } from "../../ui/controls.js";
import { subscriptionNames, suggesting, topicSuggestions } from "../../ui/pickers.js";

/** @type {[kind: "topic" | "pattern" | "group", label: string, example: string][]} */
const KINDS = [
  ["topic", "A topic", "persistent://public/default/orders"],
  ["pattern", "Topics that match a pattern", "persistent://public/default/orders-.*"],
  ["group", "A RocketMQ group", "TOPIC@GROUP"],
];

const PRECEDENCE =
  "A subscription uses one binding: a topic's before a pattern's, and then its own before one for all.";

/** @param {Target & { kind?: string }} params The initial values.
 * @param {boolean} isFixed The target identifies a binding, so an existing one keeps it.
 * @returns {Editor<Target>} */
export function targetEditor(params, isFixed) {
  const [initial] = KINDS.find(([name]) => params[name] || params.kind === name) ?? KINDS[0];
  const kind = select(KINDS, { value: initial, disabled: isFixed, onchange: adapt });
  const name = input({ value: params[initial], required: true, readonly: isFixed });
  const subscription = input({
    value: params.subscription,
    placeholder: "All subscriptions",
    readonly: isFixed,
  });
  const topicNames = topicSuggestions();
  const hint = h("small");
  const isTopic = () => kind.value === "topic";
  const nameField = suggesting("Name", name, async (typed) => (isTopic() ? topicNames(typed) : []));
  const subscriptionField = suggesting("Subscription", subscription, async () =>
    isTopic() ? subscriptionNames(name.value) : [],
  );

  function adapt() {
    name.placeholder = KINDS[kind.selectedIndex][2];
    subscriptionField.hidden = kind.value === "group";
    hint.textContent = kind.value === "group" ? GROUP_RULE : PRECEDENCE;
  }

  function read() {
    if (!name.value) throw new Error(`Enter the ${kind.value} first.`);
    return {
      [kind.value]: isTopic() ? fullTopic(name.value) : name.value,
      subscription: (!subscriptionField.hidden && subscription.value) || undefined,
    };
  }

  adapt();
  return {
    node: h("div", "stack", field("Applies to", kind), nameField, subscriptionField, hint),
    read,
  };
}
