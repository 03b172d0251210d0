// A filter chain, drawn as a stream from which each filter diverts a part.

import { h, svg } from "../lib/dom.js";
import { count, percent, plural, shortTopic } from "../lib/format.js";
import { isObject, plain } from "../lib/json.js";
import { href, targetOf } from "../lib/links.js";
import { isViewer } from "../lib/session.js";
import { attentionText } from "./attention.js";
import { drawing, legend } from "./charts.js";
import { badge, card, link, notice, padded } from "./content.js";
import { pauseButton, pauseNotices } from "./pause.js";

/** @param {{ "all-consumers"?: boolean }} binding */
export const groupRule = (binding) =>
  binding["all-consumers"]
    ? "This binding applies to every consumer of the group, after its own tags, SQL92 expression or class."
    : "This binding applies only to consumers that subscribe with a class filter which weir does not have. Tag and SQL92 subscriptions bypass it.";

/** The step that runs the required bindings of each copy's sources. It is no extension. */
const COPIES = "weir.Copies";

/** The height of the whole stream, in units of the drawing. */
const DEPTH = 72;
const DIVERTED = /** @type {const} */ ([
  ["failed", "bad"],
  ["rescheduled", "warn"],
  ["rejected", "info"],
]);

/** @param {Pick<Counts, "accepted"> & Partial<Counts>} counts
 * @param {number} total */
function stream(counts, total) {
  if (!total) return drawing("stream", svg("rect", { class: "plain diverted", width: 100, height: DEPTH }));
  const depth = (messages = 0) => messages && Math.max(1.5, DEPTH * Math.min(1, messages / total));
  let [y, x] = [depth(counts.accepted), 78];
  const passing = svg("rect", { class: "good", width: 100, height: y });
  return drawing(
    "stream",
    passing,
    DIVERTED.map(([name, tone]) => {
      const [top, right, height] = [y, x, depth(counts[name])];
      y += height;
      x -= height * 0.6;
      const d = `M0 ${top}H15Q${right} ${top} ${right} 100H${x}Q${x} ${y} 15 ${y}H0z`;
      return height > 0 && svg("path", { class: `${tone} diverted`, d });
    }),
  );
}

/** @param {unknown} config */
function configText(config) {
  if (!isObject(config)) return config == null ? "" : plain(config);
  return Object.entries(config)
    .map(([name, value]) => (name === "expression" ? plain(value) : `${name}: ${plain(value)}`))
    .join(", ");
}

/** Returns what a view shows of some filters, for its search.
 * @param {Filter[]} filters */
export const filtersText = (filters) =>
  filters.map((filter) => `${filter.class} ${configText(filter.config)}`).join(" ");

/** @param {unknown} config
 * @param {"clamp" | "whole"} extent */
export function configSummary(config, extent = "clamp") {
  const text = configText(config);
  return text && h("code", extent === "clamp" ? { class: "clamp muted", title: text } : "muted", text);
}

/** @param {Counts} counts
 * @param {string} label */
const passRate = ({ accepted, messages }, label) =>
  messages ? [h("strong", "", percent(accepted, messages)), label] : h("span", "muted", "No messages yet");

/** @param {Counts} totals
 * @param {Step[]} steps */
export function chainDiagram({ messages, accepted }, steps) {
  /** @type {(label: string, value: number, note: string) => Child} */
  const end = (label, value, note) =>
    h(
      "li",
      "end",
      h("div", "muted", label),
      stream({ accepted: value }, messages),
      h("div", "", h("strong", "", count(value)), h("small", "", note)),
    );
  const filter = (/** @type {Step} */ step) =>
    h(
      "li",
      "step",
      h(
        "div",
        "",
        h(
          "div",
          "row",
          step.class === COPIES
            ? "Required bindings of copies"
            : [
                link(step.class, href("extension", { class: step.class, scope: step.scope })),
                step.source === "consumer" && badge("set by consumer"),
                step.required && badge(`required: ${step.required}`),
              ],
        ),
        configSummary(step.config),
      ),
      stream(step, messages),
      h(
        "div",
        "",
        step.recent && step.messages ? passRate(step.recent, " pass lately") : passRate(step, " pass"),
        h(
          "small",
          "row",
          DIVERTED.toReversed().map(
            ([name, tone]) => step[name] > 0 && legend(tone, `${count(step[name])} ${name}`),
          ),
        ),
      ),
    );
  return h(
    "ol",
    { class: "chain", "aria-label": "Filter chain" },
    end("Evaluations", messages, "with retries"),
    steps.map(filter),
    end("Accepted", accepted, messages ? `${percent(accepted, messages)} of all` : "messages"),
  );
}

/** @param {Target} target */
export function describeTarget({ topic, pattern, group, subscription, required }) {
  if (group) return `the group ${group}`;
  if (required && !topic && !pattern) return `the required binding ${required}`;
  return `${subscription ? `the subscription ${subscription}` : "all subscriptions"} of ${topic ? shortTopic(topic) : `topics that match ${pattern}`}`;
}

/** The card of a subscription or a RocketMQ group.
 * @param {Session} session
 * @param {string} title
 * @param {Subscription | Group} consumer
 * @param {{ target: Target, badges?: Child, links: Child, displaced?: Child }} parts
 *   `displaced` describes a binding of the target that is not in the chain. */
export function chainCard(session, title, consumer, { target, badges, links, displaced }) {
  const { backlog, paused, chain, attention } = consumer;
  const keepsBacklog = !target.topic?.startsWith("non-persistent:");
  const binding = chain?.binding;
  const isShared = binding && !binding.group && (binding.pattern || !binding.subscription);
  const note = chain
    ? `${plural(chain.steps.length, "filter")} · on failure: ${chain["on-failure"]}${isShared ? ` · bound to ${describeTarget(binding)}` : ""}${session.mode === "gateway" ? " · counts of this instance only" : ""}`
    : target.group
      ? "No class filter."
      : "No filters. Consumers get every message.";
  // Pulsar counts a batch as one.
  const unit = session.mode === "gateway" && !target.group && (backlog === 1 ? " entry" : " entries");
  const isBound = binding || displaced;
  const action = isViewer(session) ? isBound && "Show binding" : isBound ? "Edit binding" : "Bind a filter";
  return card(
    title,
    [
      paused && badge("paused", "warn"),
      badges,
      backlog !== null && h("span", "", "Backlog ", h("b", "", count(backlog)), unit),
    ],
    (paused || chain || attention.length > 0) &&
      padded(
        pauseNotices(consumer),
        attention.map(
          (item) =>
            item.kind !== "paused" &&
            notice(item.kind === "recovering" ? "plain" : "warn", attentionText(item)),
        ),
        displaced,
        binding?.group && !chain?.messages && notice("plain", groupRule(binding)),
        chain && chainDiagram(chain, chain.steps),
      ),
    h(
      "footer",
      "",
      h("small", "", note),
      h(
        "div",
        "row",
        links,
        !session["read-only"] && keepsBacklog && pauseButton(target, consumer),
        isShared &&
          !isViewer(session) &&
          link("Bind a filter", href("binding", targetOf(target)), "button small"),
        action && link(action, href("binding", targetOf(binding ?? target)), "button small"),
      ),
    ),
  );
}
