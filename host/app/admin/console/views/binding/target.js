// The part of the binding editor that selects subscriptions.

import { h } from "../../lib/dom.js";
import { fullTopic } from "../../lib/format.js";
import { groupRule } from "../../ui/chain.js";
import { checkbox, field, input, select, typedName } from "../../ui/controls.js";
import { subscriptionSuggestions, suggesting, topicSuggestions } from "../../ui/pickers.js";

/** @type {[kind: "topic" | "pattern" | "group", label: string, example: string][]} */
const KINDS = [
  ["topic", "A topic", "persistent://public/default/orders"],
  ["pattern", "Topics that match a pattern", "persistent://public/default/orders-.*"],
  ["group", "A RocketMQ group", "TOPIC@GROUP"],
];

const PRECEDENCE =
  "A subscription uses one binding: a topic's before a pattern's, and then its own before one for all.";

const REQUIRED =
  "A required binding applies to all subscriptions and readers, before their own binding. Only this kind hides anything.";

/** @typedef {Target & Pick<Binding, "except-roles" | "copies-in" | "no-copies-in" | "all-consumers">} Scope */

/** A pattern can have a comma, so each is on a line of its own.
 * @param {string} label
 * @param {string[]} patterns */
function patternList(label, patterns = []) {
  const lines = h("textarea", { rows: 2, placeholder: "One pattern on each line" }, patterns.join("\n"));
  const read = () => lines.value.split("\n").flatMap((line) => line.trim() || []);
  return { node: field(label, lines), read };
}

/** @param {Scope & { kind?: string }} params The initial values.
 * @param {"new" | "existing" | "lookup"} use The target identifies a binding, so an existing one keeps it. A lookup
 *   asks only for what identifies it.
 * @returns {Editor<Scope> & { isGroup: () => boolean }} */
export function targetEditor(params, use) {
  const [isFixed, isLookup] = [use === "existing", use === "lookup"];
  const [initial] = KINDS.find(([name]) => params[name] || params.kind === name) ?? KINDS[0];
  const kind = select(KINDS, { value: initial, disabled: isFixed, onchange: adapt });
  const name = input({ value: params[initial], required: true, readonly: isFixed });
  const subscription = input({
    value: params.subscription,
    placeholder: "All subscriptions",
    readonly: isFixed,
  });
  const required = input({
    value: params.required,
    placeholder: "Leave empty for an ordinary binding",
    readonly: isFixed,
    oninput: adapt,
  });
  const roles = input({ value: params["except-roles"]?.join(", "), placeholder: "role, …" });
  const [requiredField, rolesField] = [field("Required binding", required), field("Except for roles", roles)];
  const copies = patternList("Further topics with its retries and dead letters", params["copies-in"]);
  const noCopies = patternList("Topics without its copies", params["no-copies-in"]);
  const copiesNode = h(
    "details",
    { open: !!(params["copies-in"] ?? params["no-copies-in"])?.length },
    h("summary", "", "Copies in other topics"),
    h("div", "stack", copies.node, noCopies.node),
  );
  const coversAll = checkbox("All consumers of the group", params["all-consumers"]);
  coversAll.node.oninput = adapt;
  const isRequired = () => kind.value !== "group" && !!required.value.trim();
  const topicNames = topicSuggestions();
  const hint = h("small");
  const isTopic = () => kind.value === "topic";
  const nameField = suggesting("Name", name, async (typed) => (isTopic() ? topicNames(typed) : []));
  const subscriptionField = suggesting(
    "Subscription",
    subscription,
    subscriptionSuggestions(() => (isTopic() ? name.value.trim() : "")),
  );

  function adapt() {
    name.placeholder = KINDS[kind.selectedIndex][2];
    subscriptionField.hidden = kind.value === "group" || isRequired();
    requiredField.hidden = kind.value === "group" || (isFixed && !required.value);
    rolesField.hidden = copiesNode.hidden = !isRequired() || isLookup;
    coversAll.node.hidden = kind.value !== "group" || isLookup;
    nameField.hidden = name.disabled = isLookup && isRequired();
    hint.hidden = isLookup;
    hint.textContent =
      kind.value === "group"
        ? groupRule({ "all-consumers": coversAll.read() })
        : isRequired()
          ? REQUIRED
          : PRECEDENCE;
  }

  /** A role can have a comma, so the stored roles are kept unless the user has edited them. */
  function exceptRoles() {
    const stored = params["except-roles"];
    if (stored && roles.value === stored.join(", ")) return stored;
    return roles.value.split(",").flatMap((role) => role.trim() || []);
  }

  function read() {
    if (nameField.hidden) return { required: required.value.trim() };
    const typed = typedName(name.value, params[initial]);
    if (!typed) throw new Error(`Enter the ${kind.value} first.`);
    return {
      [kind.value]: isTopic() ? fullTopic(typed) : typed,
      subscription:
        (!subscriptionField.hidden && typedName(subscription.value, params.subscription)) || undefined,
      ...(isRequired() && {
        required: required.value.trim(),
        "except-roles": exceptRoles(),
        "copies-in": copies.read(),
        "no-copies-in": noCopies.read(),
      }),
      ...(kind.value === "group" && coversAll.read() && { "all-consumers": true }),
    };
  }

  adapt();
  return {
    node: h(
      "div",
      "stack",
      field("Applies to", kind),
      nameField,
      subscriptionField,
      requiredField,
      rolesField,
      copiesNode,
      coversAll.node,
      hint,
    ),
    read,
    isGroup: () => kind.value === "group",
  };
}
