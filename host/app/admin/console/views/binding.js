// The editor of a binding, with a preview on recent messages.

import { ApiError, get, isInvalid, isStale, post, revisionOf } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { forgetForm, keepDraft, keptForm, takeDraft } from "../lib/draft.js";
import { count, plural } from "../lib/format.js";
import { go, href, targetOf } from "../lib/links.js";
import { isViewer, lacksToken } from "../lib/session.js";
import { chainDiagram, describeTarget, groupRule } from "../ui/chain.js";
import { card, draftNotice, facts, failure, heading, needsToken, notice, padded } from "../ui/content.js";
import { actionForm, button, field, override, select, submit } from "../ui/controls.js";
import { confirm } from "../ui/dialogs.js";
import { changePreview, effects, noPreview } from "../ui/effects.js";
import { loading } from "../ui/live.js";
import { conflictGuard } from "./binding/conflict.js";
import { filtersEditor } from "./binding/filters.js";
import { historyView } from "./binding/history.js";
import { checkTransforms, locate } from "./binding/mistakes.js";
import {
  addressedTarget,
  bindingSummary,
  bindingTabs,
  describeIdentity,
  findBinding,
} from "./binding/stored.js";
import { targetEditor } from "./binding/target.js";

/** @typedef {ReturnType<typeof conflictGuard>} Guard */

const POLICIES = [
  ["withhold", "Withhold: retry, then quarantine"],
  ["deliver", "Deliver: treat it as accepted"],
  ["discard", "Discard: acknowledge it permanently"],
  ["pause", "Pause: stop delivery and retry it"],
];

const VALUES = [
  ["", "Refuse the binding"],
  ["original", "Judge the original value (superusers only)"],
  ["output", "Judge the redacted value"],
];

/** The warnings that only repeat the failures of the binding's own filters. */
const ABOUT_FAILURES = /^the binding fails on all | in its binding would newly fail on /;

const PRECEDENCE = "It takes the place of any less specific binding, and yields to a more specific one.";

/** @param {Binding} binding
 * @returns {Promise<{ diagram?: Child, findings: Child }>} */
async function preview(binding) {
  const result = await post("bindings/preview", {}, binding);
  const steps = result.filters.map((step, index) => ({ ...binding.filters[index], ...step }));
  const failures = steps.flatMap((step, index) =>
    step.failures.map(
      ({ messages, id, reason }) =>
        `${steps.length > 1 ? `Filter ${index + 1}: ` : ""}${step.class} fails on ${plural(messages, "message")}, such as ${id}: ${reason}`,
    ),
  );
  // A required binding can also break the filters of other bindings.
  const isExplained = failures.length > 0 && !binding.required;
  const warnings = result.warnings.filter((warning) => !isExplained || !ABOUT_FAILURES.test(warning));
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
      effects(result.subscriptions),
      result.advice.map((advice) => h("small", "", `Advice: ${advice}`)),
      [...failures, ...warnings].map((warning) => notice("warn", warning)),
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
      const binding = read();
      const { diagram, findings } = await preview(binding).catch(async (error) => {
        throw await locate(binding, error);
      });
      if (turn === latest) fill(body, diagram, findings);
    } catch (error) {
      if (turn === latest) fill(body, failure(error));
    }
  }

  reset();
  return { node: card("Preview", button("Run preview", run), body), reset };
}

/** @param {Saved} saved
 * @returns {import("../ui/dialogs.js").Announcement} */
function announce({ outcome, overrides }) {
  const text = `Binding ${outcome}`;
  const names = overrides.map(
    (binding) => `${binding.filters.map((filter) => filter.class).join(", ")} on ${describeTarget(binding)}`,
  );
  return names.length ? { lasting: `${text}. It overrides ${names.join("; ")}.` } : text;
}

/** Sends a change that weir makes only if the user has seen the active binding, and returns its announcement. Returns
 * null after a conflict.
 * @param {Guard} guard
 * @param {import("./binding/conflict.js").Edit} edit
 * @param {(expect: string) => Promise<import("../ui/dialogs.js").Announcement>} send */
async function guarded(guard, edit, send) {
  try {
    return await send(revisionOf(guard.seenAt(edit.target)));
  } catch (error) {
    // weir answers the deletion of a missing binding with 404.
    const isGone = !edit.wanted && error instanceof ApiError && error.status === 404;
    if ((isStale(error) || isGone) && (await guard.showsConflict(edit))) return null;
    throw error;
  }
}

/** @param {Page} page
 * @param {Guard} guard
 * @param {Binding} binding */
async function save(page, guard, binding) {
  const edit = {
    target: binding,
    wanted: binding,
    retry: () => guard.node.closest("form")?.requestSubmit(),
  };
  if (await guard.showsConflict(edit)) return;
  const { findings } = await preview(binding).catch(async (error) => {
    // A binding can be valid although its messages cannot be read, which this request tells apart.
    await post("bindings/check", {}, binding).catch(async (cause) => {
      if (isInvalid(cause) || (cause instanceof ApiError && cause.code === "conflict"))
        throw await locate(binding, cause);
    });
    return { findings: noPreview(error) };
  });
  if (!guard.node.isConnected) return;
  const [anyway, replaced] = [override(), guard.seenAt(binding)];
  const body = [
    h(
      "p",
      "",
      `It applies at once to ${describeTarget(binding)}. Messages that it rejects are acknowledged permanently.`,
    ),
    binding.group ? notice("plain", groupRule(binding)) : !binding.required && h("small", "", PRECEDENCE),
    replaced && facts({ Active: bindingSummary(replaced), Afterwards: bindingSummary(binding) }),
    findings,
    anyway.node,
  ];
  const title = replaced ? "Replace the existing binding?" : "Save this binding?";
  confirm({ title, body, label: "Save", style: "primary" }, (change) =>
    guarded(guard, edit, async (expect) => {
      const saved = await anyway.send((force) =>
        change("POST bindings", { expect, force, "allow-rejects": force }, binding),
      );
      const { topic, from } = page.params;
      forgetForm(page);
      go(
        topic && topic === binding.topic && from !== "bindings" ? href("topic", { topic }) : href("bindings"),
      );
      return announce(saved);
    }),
  );
}

/** @param {Page} page
 * @param {Guard} guard
 * @param {Binding} binding */
function remove(page, guard, binding) {
  const edit = { target: binding, retry: () => remove(page, guard, guard.base() ?? binding) };
  const effect = binding.required
    ? "Every role can then read what it has hidden, also in stored messages."
    : "Unless another binding matches, consumers get every message.";
  const text = `Its filters no longer apply to ${describeTarget(binding)}. ${effect} You can restore it from its history.`;
  const anyway = override();
  const body = [h("p", "", text), changePreview({ remove: [targetOf(binding)] }), anyway.node];
  confirm({ title: "Delete this binding?", body, label: "Delete" }, (change) =>
    guarded(guard, edit, async (expect) => {
      await anyway.send((isAllowed) =>
        change("DELETE bindings", { ...targetOf(binding), expect, "allow-rejects": isAllowed }),
      );
      forgetForm(page);
      go(href("bindings"));
      return "Binding deleted";
    }),
  );
}

/** @param {Page} page
 * @param {Binding | undefined} existing
 * @param {Extension[]} extensions */
function editor(page, existing, extensions) {
  /** @type {{ binding: Binding, base?: Binding } | undefined} */
  const draft = takeDraft(page);
  const initial = draft?.binding ?? existing;
  const guard = conflictGuard(page, draft ? draft.base : existing);
  const target = targetEditor(
    initial ?? { ...page.params, "all-consumers": true },
    existing ? "existing" : "new",
  );
  const filters = filtersEditor(extensions, initial?.filters);
  const policy = select(POLICIES, { value: initial?.["on-failure"] });
  const sees = select(VALUES, { value: initial?.sees });
  const seesField = field("If a filter reads a redacted value", sees);
  const adapt = () => (seesField.hidden = target.isGroup());
  target.node.addEventListener("change", adapt);
  adapt();

  function read() {
    const chosen = (!seesField.hidden && sees.value) || undefined;
    return { ...target.read(), filters: filters.read(), "on-failure": policy.value, sees: chosen };
  }

  function readChecked() {
    const binding = read();
    checkTransforms(binding, extensions);
    return binding;
  }

  const isFixed = existing?.origin === "file";
  const trial = previewCard(readChecked);
  const form = actionForm(
    () => save(page, guard, readChecked()),
    [
      isFixed &&
        notice(
          "plain",
          "This binding is in the configuration file. You can preview a change here, but must make it there.",
        ),
      draft && draftNotice(),
      h(
        "div",
        "columns editor",
        card("Target", null, padded(target.node, field("If a filter fails on a message", policy), seesField)),
        filters.node,
      ),
      trial.node,
      guard.node,
    ],
    !isFixed && [
      existing && button("Delete binding", () => remove(page, guard, existing), { style: "danger" }),
      submit("Save binding"),
    ],
  );
  form.oninput = trial.reset;
  keepDraft(page, form, () => ({ binding: read(), base: guard.base() }), !!draft);
  return form;
}

/** @param {Page} page */
export async function bindingView(page) {
  if (page.path === "binding/history") return historyView(page);
  if (lacksToken(page.session))
    return [heading("Binding", null), needsToken("see and edit a binding's configuration")];
  const target = addressedTarget(page);
  const [existing, extensions] = await Promise.all([target && findBinding(target), get("extensions")]);
  const sections = target && bindingTabs(page, target);
  if (isViewer(page.session)) {
    const origin = existing?.origin === "file" && "From the configuration file";
    return [
      heading("Binding", target && `For ${describeIdentity(target)}.`),
      sections,
      card("Filters", origin, padded(bindingSummary(existing))),
    ];
  }
  return [
    heading(existing ? "Edit binding" : "New binding", "A message is delivered if every filter accepts it."),
    sections,
    keptForm(page, (own) => editor(own, existing, extensions)),
  ];
}
