// The editor of a binding, with a preview on recent messages.

import { call, get, sendJson } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { count, fullTopic, plural, reasonOf } from "../lib/format.js";
import { go, href, targetOf } from "../lib/links.js";
import { GROUP_RULE, chainDiagram, describeTarget } from "../ui/chain.js";
import { card, failure, heading, needsToken, notice, padded } from "../ui/content.js";
import { actionForm, button, field, select, submit } from "../ui/controls.js";
import { confirm } from "../ui/dialogs.js";
import { loading } from "../ui/live.js";
import { filtersEditor } from "./binding/filters.js";
import { targetEditor } from "./binding/target.js";

const POLICIES = [
  ["withhold", "Withhold: retry, then quarantine"],
  ["deliver", "Deliver: treat it as accepted"],
  ["discard", "Discard: acknowledge it permanently"],
  ["pause", "Pause: stop delivery and retry it"],
];

/** @param {Target} target */
const findBinding = async (target) =>
  (await get("bindings")).find((binding) => describeTarget(binding) === describeTarget(target));

/** @param {Binding} binding
 * @returns {Promise<{ diagram?: Child, findings: Child }>} */
async function preview(binding) {
  if (binding.group)
    return {
      findings: notice(
        "plain",
        "RocketMQ groups cannot be previewed. Watch the live decisions after saving.",
      ),
    };
  /** @type {Preview} */
  const result = await sendJson("POST", "bindings/preview", binding);
  const steps = result.filters.map((step, index) => ({ ...binding.filters[index], ...step }));
  return {
    diagram: chainDiagram(result, steps),
    findings: [
      h(
        "p",
        "",
        h(
          "b",
          "",
          result.messages
            ? `Accepts ${count(result.accepted)} of ${plural(result.messages, "recent message")}.`
            : "There are no recent messages to try it on.",
        ),
      ),
      result.warnings.map((warning) => notice("warn", warning)),
      steps.map((step) =>
        step.failures.map(({ messages, id, reason }) =>
          notice("warn", `${step.class} fails on ${plural(messages, "message")}, such as ${id}: ${reason}`),
        ),
      ),
    ],
  };
}

/** @param {() => Binding} read */
function previewCard(read) {
  const body = padded();
  let latest = 0;

  function reset() {
    latest++;
    fill(
      body,
      h("p", "muted", "Try the binding on the most recent messages. Nothing is delivered or acknowledged."),
    );
  }

  async function run() {
    const turn = ++latest;
    fill(body, loading());
    try {
      const { diagram, findings } = await preview(read());
      if (turn === latest) fill(body, diagram, findings);
    } catch (error) {
      if (turn === latest) fill(body, failure(error));
    }
  }

  reset();
  return { node: card("Preview", button("Run preview", run), body), reset };
}

/** Says how a binding interacts with others, because only the most specific one applies to a subscription.
 * @param {Binding} binding
 * @returns {Promise<Child>} */
async function precedence({ topic, group, subscription }) {
  if (group) return notice("plain", GROUP_RULE);
  const rule = h(
    "small",
    "",
    "It takes the place of any less specific binding, and yields to a more specific one.",
  );
  // The topic may not exist yet, which the preview reports.
  const all = topic ? await get("subscriptions", { topic }).catch(() => []) : [];
  const displaced = all.flatMap(({ name, chain }) => {
    const current = chain?.binding;
    const isOutranked = subscription
      ? name === subscription && !(current?.topic && current.subscription)
      : !current?.topic;
    return chain && isOutranked ? chain.steps.filter(({ source }) => source === "binding") : [];
  });
  const classes = [...new Set(displaced.map((step) => step.class))].join(", ");
  return classes
    ? notice("warn", `These filters of a less specific binding stop applying here: ${classes}.`)
    : rule;
}

/** @param {Page} page
 * @param {Binding} binding */
async function save(page, binding) {
  const [replaced, overlap, { findings }] = await Promise.all([
    findBinding(binding),
    precedence(binding),
    // A binding can be valid although its messages cannot be read.
    preview(binding).catch((error) => ({ findings: notice("warn", `No preview: ${reasonOf(error)}`) })),
  ]);
  if (page.signal.aborted) return;
  const body = [
    h(
      "p",
      "",
      `It applies at once to ${describeTarget(binding)}. Messages that it rejects are acknowledged permanently.`,
    ),
    overlap,
    findings,
  ];
  confirm(
    {
      title: replaced ? "Replace the existing binding?" : "Save this binding?",
      body,
      label: "Save",
      style: "primary",
    },
    async () => {
      await sendJson("PUT", "bindings", binding);
      const { topic, from } = page.params;
      go(
        topic && topic === binding.topic && from !== "bindings" ? href("topic", { topic }) : href("bindings"),
      );
      return "Binding saved";
    },
  );
}

/** @param {Binding} binding */
function remove(binding) {
  const body = `Its filters no longer apply to ${describeTarget(binding)}. Unless another binding matches, consumers get every message.`;
  confirm({ title: "Delete this binding?", body, label: "Delete" }, async () => {
    await call("DELETE", "bindings", targetOf(binding));
    go(href("bindings"));
    return "Binding deleted";
  });
}

/** @param {Page} page */
export async function bindingView(page) {
  if (page.session["read-only"])
    return [heading("Binding", null), needsToken("see and edit a binding's configuration")];
  const [existing, extensions] = await Promise.all([
    findBinding({ ...page.params, topic: page.params.topic && fullTopic(page.params.topic) }),
    get("extensions"),
  ]);
  const isFixed = existing?.origin === "file";
  const target = targetEditor(page, !!existing);
  const filters = filtersEditor(extensions, existing?.filters);
  const policy = select(POLICIES, { value: existing?.["on-failure"] });
  const read = () => ({
    ...target.read(),
    filters: filters.read(),
    "on-failure": policy.value,
    ...(existing?.["all-consumers"] && { "all-consumers": true }),
  });
  const trial = previewCard(read);
  const form = actionForm(
    () => save(page, read()),
    [
      h(
        "div",
        "columns editor",
        card("Target", null, padded(target.node, field("If a filter fails on a message", policy))),
        filters.node,
      ),
      trial.node,
    ],
    !isFixed && [
      existing && button("Delete binding", () => remove(existing), { style: "danger" }),
      submit("Save binding"),
    ],
  );
  form.oninput = trial.reset;
  return [
    heading(existing ? "Edit binding" : "New binding", "A message is delivered if every filter accepts it."),
    isFixed &&
      notice(
        "plain",
        "This binding is in the configuration file. You can preview a change here, but must make it there.",
      ),
    form,
  ];
}
