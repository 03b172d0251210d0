// A shadow candidate, side by side with the active version.

import { get } from "../../lib/api.js";
import { h, rolling } from "../../lib/dom.js";
import { buildLabel, count, nanos, percent, plural, shortTopic, time } from "../../lib/format.js";
import { whyHref } from "../../lib/links.js";
import { isViewer, lacksToken } from "../../lib/session.js";
import { configSummary } from "../../ui/chain.js";
import {
  badge,
  card,
  code,
  empty,
  facts,
  link,
  needsContent,
  needsToken,
  notice,
  outcome,
  padded,
  stat,
} from "../../ui/content.js";
import { button } from "../../ui/controls.js";
import { table } from "../../ui/lists.js";
import { payloadButton } from "../../ui/message.js";
import { discard, promote } from "./changes.js";

const RECENT = 10;

/** @param {Diff} diff
 * @param {"in-force" | "candidate"} side
 * @param {unknown} config */
function summary(diff, side, config) {
  const cost = diff[`${side}-cost`];
  const accepted = diff.differences
    .filter((pair) => pair[side] === "accept")
    .reduce((sum, pair) => sum + pair.messages, 0);
  return padded(
    facts({
      Version: code(buildLabel(diff[side])),
      Configuration: configSummary(config, "whole"),
      "Mean time": `${nanos(cost["mean-ns"])} per message`,
      "p99 time": `${nanos(cost["p99-ns"])} per message`,
      "Only it accepts": plural(accepted, "message"),
    }),
  );
}

/** @param {Page} page
 * @param {Extension} extension */
export async function candidateTab(page, extension) {
  const { class: name, candidate, form } = extension;
  if (!candidate) {
    return empty(
      "extensions",
      "No candidate",
      form === "built-in"
        ? "A built-in class has no other versions. To try another configuration, preview it in a binding."
        : isViewer(page.session)
          ? "A candidate is a new version that runs in shadow mode. It does not affect delivery."
          : "Upload a new version in shadow mode to compare its verdicts with the active version's. It does not affect delivery.",
    );
  }
  if (page.session["read-only"]) {
    const details = {
      Version: code(buildLabel(candidate)),
      Configuration: configSummary(candidate.config, "whole"),
      Since: time(candidate.since),
      Source: candidate.source,
    };
    return [
      candidate.state !== "judging" && notice("warn", candidate.state),
      card("Candidate", null, padded(facts(details))),
      lacksToken(page.session) ? needsToken("see the comparison") : needsContent("the comparison"),
    ];
  }
  const diff = await get("extensions/{class}/diff", { class: name });
  const different = diff.messages - diff.agreements;
  const comparison = diff.messages
    ? `Its verdict differed on ${count(different)} of ${plural(diff.messages, "message")}.`
    : "It has been compared on no message.";
  return [
    diff.state !== "judging" && notice("warn", diff.state),
    h(
      "div",
      "stats",
      stat("Compared", count(diff.messages), `since ${time(diff.since)}`),
      stat("Same verdict", percent(diff.agreements, diff.messages), plural(diff.agreements, "message")),
      stat("Different verdict", percent(different, diff.messages), plural(different, "message")),
      stat("Not compared", count(diff.skipped + diff.unreached), "skipped by the candidate"),
    ),
    h(
      "div",
      "columns",
      card("Active version", badge("decides delivery", "good"), summary(diff, "in-force", extension.config)),
      card(
        "Candidate",
        [
          button("Discard", () => discard(extension, candidate), { style: "small danger" }),
          button("Promote", () => promote(extension, comparison), { style: "small primary" }),
        ],
        summary(diff, "candidate", candidate.config ?? extension.config),
      ),
    ),
    diff.failures.map((it) =>
      notice(
        "warn",
        `The candidate failed on ${plural(it.messages, "message")} (${it.kind}): ${it["last-reason"]}`,
      ),
    ),
    card(
      "Recent differences",
      diff.differences.map((pair) =>
        badge(`${pair["in-force"]} → ${pair.candidate}: ${count(pair.messages)}`.replaceAll("broke", "fail")),
      ),
      diff.last.length
        ? rolling(
            diff.candidate.sha256,
            table(diff.last.slice(-RECENT).reverse(), whyHref, [
              ["Message", (row) => link(code(row.id), whyHref(row))],
              ["Time", (row) => time(row.at), "fit"],
              ["Topic", (row) => shortTopic(row.topic)],
              ["Subscription", (row) => row.subscription],
              ["Active", (row) => outcome(row["in-force"]), "fit"],
              ["Candidate", (row) => outcome(row.candidate), "fit"],
              ["Payload", (row) => payloadButton(page, row), "fit"],
            ]),
          )
        : empty(
            "check",
            "No differences so far",
            "The versions are compared while a bound subscription receives messages.",
          ),
    ),
  ];
}
