// The filters' decisions as they are made.

import { ApiError, get, lines } from "../../lib/api.js";
import { fill, h, isInUse, patch } from "../../lib/dom.js";
import { count, shortTopic, time } from "../../lib/format.js";
import { whyHref } from "../../lib/links.js";
import { poll } from "../../lib/poll.js";
import { legend } from "../../ui/charts.js";
import { card, code, empty, failure, link, notice, outcome } from "../../ui/content.js";
import { button, field, queryForm, select } from "../../ui/controls.js";
import { table } from "../../ui/lists.js";
import { REFRESH_MS } from "../../ui/live.js";
import { payloadButton } from "../../ui/message.js";
import { topicFields } from "../../ui/pickers.js";

/** @typedef {Decision & MessageRef} Trace */

const MAX_ROWS = 50;
const MAX_GROUPS = 500;
const DRAW_MS = 500;
const VERDICTS = [
  ["", "All"],
  ["accepted", "Accepted"],
  ["rejected", "Rejected"],
  ["rescheduled", "Rescheduled"],
  ["failed", "Failed"],
];
const SAMPLES = [
  ["", "Every decision"],
  ["10", "1 in 10"],
  ["100", "1 in 100"],
  ["1000", "1 in 1,000"],
];

/** @param {Trace} trace */
const verdictOf = (trace) =>
  ["withheld", "discarded", "delivered"].includes(trace.outcome) ? "failed" : trace.outcome;

/** @param {Trace} trace */
function decidedBy({ filters }) {
  const objector = filters.find(({ said }) => said !== "accepted" && said !== "not-asked");
  const names = (objector ? [objector] : filters).map((it) => {
    const hasTwin = filters.some((other) => other !== it && other.class === it.class);
    const place = hasTwin ? `Filter ${filters.indexOf(it) + 1}: ` : "";
    return place + it.class + (it.required ? ` (required: ${it.required})` : "");
  });
  return names.join(" → ");
}

/** @param {Page} page
 * @param {Trace[]} rows */
const traceTable = (page, rows) =>
  table(rows, (row) => whyHref(row) + row.at, [
    ["Message", (row) => link(code(row.id), whyHref(row))],
    ["Time", (row) => time(row.at), "fit"],
    ["Outcome", (row) => outcome(row.outcome), "fit"],
    ["Topic", (row) => shortTopic(row.topic)],
    ["Subscription", (row) => row.subscription],
    ["Decided by", (row) => [decidedBy(row), h("small", "lines", row.reason)]],
    ["Payload", (row) => payloadButton(page, row), "fit"],
  ]);

/** Says why no decision can come, if the topic or the subscription does not exist or has no filter.
 * @param {Page} page */
async function obstacle({ params: { topic, subscription }, session, signal }) {
  if (!topic) return null;
  const isMeant = (/** @type {string} */ name) => !subscription || name === subscription;
  if (session["sees-all"]) {
    const search = `${topic}@${subscription ?? ""}`;
    const { groups } = await get("rocketmq/groups", { search, limit: MAX_GROUPS }, signal);
    if (groups.some((row) => row.topic === topic && isMeant(row.group))) return null;
  }
  const all = await get("subscriptions", { topic }, signal).catch((error) => {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  });
  const found = all?.filter(({ name }) => isMeant(name));
  if (!found) return notice("warn", `There is no topic ${topic}. Check its name.`);
  if (!found.length)
    return notice("warn", `The topic has no subscription${subscription ? ` ${subscription}` : ""}.`);
  return (
    found.every(({ chain }) => !chain) && notice("warn", "No filter applies here, so there are no decisions.")
  );
}

/** @param {Page} page */
function feed(page) {
  const { signal } = page;
  const { topic, subscription, sample, verdict } = page.params;
  const [status, error, hint, body] = [h("span", "row"), h("div"), h("div"), h("div")];
  /** @type {Trace[]} */
  let rows = [];
  let lost = 0;
  /** @type {"Connecting" | "Live" | "Refused"} */
  let state = "Connecting";
  let isPaused = false;
  const pause = button(
    "Pause",
    () => {
      isPaused = !isPaused;
      fill(pause, isPaused ? "Resume" : "Pause");
    },
    { style: "small" },
  );

  void poll(signal, REFRESH_MS, async () => {
    if (state === "Refused") return;
    try {
      for await (const group of lines("filter/trace", { topic, subscription, sample }, signal)) {
        // A trace costs weir time, and the browser one of its few connections.
        if (document.hidden) break;
        state = "Live";
        patch(error);
        for (const line of group) {
          lost += line.lost ?? 0;
          if (line.decision && (!verdict || verdictOf(line.decision) === verdict)) rows.push(line.decision);
        }
        rows = rows.slice(-MAX_ROWS);
      }
      state = "Connecting";
    } catch (cause) {
      state = cause instanceof ApiError && cause.status < 429 ? "Refused" : "Connecting";
      patch(error, failure(cause));
    }
  });

  void poll(signal, DRAW_MS, () => {
    const isHeld = isPaused || isInUse(body);
    patch(
      status,
      lost > 0 && `${count(lost)} skipped`,
      isHeld ? legend("warn", "Paused") : legend(state === "Live" ? "good" : "plain", state),
    );
    if (isHeld) return;
    if (rows.length) fill(hint);
    patch(
      body,
      rows.length
        ? traceTable(page, rows.toReversed())
        : !hint.hasChildNodes() &&
            empty(
              "overview",
              "Waiting for decisions",
              "Publish to a topic whose subscription has a filter and a connected consumer.",
            ),
    );
  });

  // The trace reports any error itself.
  void obstacle(page).then(
    (text) => rows.length || fill(hint, text),
    () => {},
  );

  return [error, hint, card("Decisions", [status, pause], body)];
}

/** @param {Page} page */
export function decisionsTab(page) {
  const { params, session } = page;
  return [
    queryForm(
      page,
      "Watch",
      topicFields(page, session.superuser ? [] : ["topic"]),
      field("Verdict", select(VERDICTS, { name: "verdict", value: params.verdict })),
      field("Sample", select(SAMPLES, { name: "sample", value: params.sample })),
    ),
    session.mode === "gateway" &&
      notice("plain", "These are the decisions of this instance. Consumers on another one do not appear."),
    params.topic || session.superuser
      ? feed(page)
      : empty("overview", "Choose a topic", "You can watch the topics of your tenants."),
  ];
}
