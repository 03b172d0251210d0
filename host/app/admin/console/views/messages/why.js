// The diagnosis of one message: "why was this not delivered?"

import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { buildLabel, time } from "../../lib/format.js";
import { href } from "../../lib/links.js";
import { badge, card, code, empty, facts, failure, link, notice, outcome, padded } from "../../ui/content.js";
import { field, param, queryForm } from "../../ui/controls.js";
import { table } from "../../ui/lists.js";
import { live } from "../../ui/live.js";
import { canRead, storedContent } from "../../ui/message.js";
import { subscriptionNames, topicFields } from "../../ui/pickers.js";

const MAX_SUBSCRIPTIONS = 10;
const MAX_GROUPS = 500;

/** Returns the first filter of a RocketMQ group. Its class can be the group's own, which only its scope finds.
 * @param {Diagnosis} diagnosis
 * @param {AbortSignal} signal */
async function firstStepOfGroup({ topic, subscription }, signal) {
  if (topic.includes("://")) return undefined;
  const { groups } = await get(
    "rocketmq/groups",
    { search: `${topic}@${subscription}`, limit: MAX_GROUPS },
    signal,
  );
  return groups.find((row) => row.topic === topic && row.group === subscription)?.chain?.steps[0];
}

/** @param {Decision} decision
 * @param {Step | undefined} first */
const verdicts = ({ filters, reason }, first) => [
  filters.map((filter, index) =>
    h(
      "div",
      "row verdict",
      outcome(filter.said),
      link(
        filter.class,
        href("extension", {
          class: filter.class,
          scope: index === 0 && filter.class === first?.class && first.scope,
        }),
      ),
      h("code", "muted", buildLabel(filter)),
      filter.required && badge(`required: ${filter.required}`),
      filter.expression && code(filter.expression),
      filter.replaced && badge("changed since", "warn"),
    ),
  ),
  h("small", "lines", reason),
];

/** @param {[string, string][]} values */
const valueLines = (values) => values.map(([name, value]) => h("div", "", code(`${name} = ${value}`)));

/** @param {Explanation} explanation */
const explained = ({ expression, result, condition, values }) =>
  facts({
    "Active expression": code(expression),
    "Its result now": result,
    [result === "failed" ? "Condition that fails" : "Condition that is false"]: condition && code(condition),
    Values: values.length > 0 && valueLines(values),
  });

/** @param {TableRead} read */
function tableRead({ table: name, sha256, at, key, found }) {
  const version = [code(sha256.slice(0, 8)), " of the table ", link(name, href("tables", { search: name }))];
  return at === null
    ? h("p", "", "Now, version ", version, found ? " has the key " : " lacks the key ", code(key ?? ""), ".")
    : h("p", "", `The decision at ${time(at)} used version `, version, ".");
}

/** @param {Page} page
 * @param {string} subscription
 * @param {Diagnosis} result */
async function diagnosisCard({ params: { topic, message, again, rocketmq }, signal }, subscription, result) {
  const first = await firstStepOfGroup(result, signal);
  const dryRun = result.again?.decision;
  const decisions = dryRun ? [dryRun, ...result.decisions] : result.decisions;
  return card(
    subscription,
    outcome(result.state),
    padded(
      h("p", "lead", `Message ${result.id} ${result.reason}.`),
      result.again?.reason && notice("plain", `Not evaluated again: ${result.again.reason}`),
      result.explanations?.map(explained),
      result.paths?.map((paths) => facts({ [`${paths.class} now reads`]: valueLines(paths.values) })),
      result.tables?.map(tableRead),
    ),
    decisions.length > 0 &&
      table(decisions, (row) => String(row.at), [
        ["Evaluated", (row) => (row === dryRun ? "Now (dry run)" : time(row.at)), "fit"],
        ["Outcome", (row) => outcome(row.outcome), "fit"],
        ["Verdicts", (row) => verdicts(row, first)],
      ]),
    h(
      "footer",
      "",
      h(
        "small",
        "",
        result.stored
          ? "The message is still stored."
          : "The topic stores no such message. It was deleted, or the id is wrong.",
      ),
      h(
        "div",
        "row",
        result.state === "quarantined" &&
          link("Open the quarantine", href("messages/quarantine", { topic, subscription }), "button small"),
        result.stored &&
          !again &&
          link(
            "Evaluate again",
            href("messages/why", { topic, subscription, message, rocketmq, again: true }),
            "button small",
          ),
      ),
    ),
  );
}

/** @param {Page} page
 * @returns {Promise<Child>} */
async function diagnoses(page) {
  const { topic, subscription, message: id, again } = page.params;
  const names = subscription ? [subscription] : await subscriptionNames(topic);
  if (!names.length)
    return empty("topics", "The topic has no subscriptions", "Connect a consumer to create one.");
  let isStored = false;

  /** @param {string} name */
  async function diagnose(name) {
    const result = await get(
      "message/why",
      { topic, subscription: name, message: id, again: Boolean(again) },
      page.signal,
    );
    isStored ||= result.stored;
    return diagnosisCard(page, name, result);
  }

  return [
    names.length > MAX_SUBSCRIPTIONS &&
      notice("plain", `These are the first ${MAX_SUBSCRIPTIONS} subscriptions. Enter a name to see another.`),
    await Promise.all(
      names
        .slice(0, MAX_SUBSCRIPTIONS)
        .map((name) => diagnose(name).catch((error) => card(name, null, padded(failure(error))))),
    ),
    // Otherwise the cards say why the id names no single stored message.
    isStored &&
      canRead(page, { topic, id }) &&
      card("Content", null, padded(await storedContent({ topic, id }, page.signal))),
  ];
}

/** @param {Page} page */
export function whyTab(page) {
  const { topic, subscription, message, rocketmq } = page.params;
  return [
    queryForm(
      page,
      "Diagnose",
      topicFields(page, ["topic"]),
      field("Message id", param(page, "message", { required: true, placeholder: "ledger:entry:partition" })),
    ),
    topic && message
      ? live(page, () => diagnoses(page), 0)
      : empty(
          "search",
          "Enter a message id",
          !rocketmq && [
            "If you do not have it, ",
            link("search the topic", href("messages", { topic, subscription })),
            ". ",
          ],
          "For RocketMQ, enter the msgId, and the group as the subscription.",
        ),
  ];
}
