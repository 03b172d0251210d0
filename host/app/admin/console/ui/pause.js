// Pauses of a subscription or a RocketMQ group: what a card says of them, and the button that starts or ends one.

import { h } from "../lib/dom.js";
import { shortTopic, time } from "../lib/format.js";
import { href, targetOf } from "../lib/links.js";
import { link, notice, remedy } from "./content.js";
import { button } from "./controls.js";
import { confirm } from "./dialogs.js";

const BY_OPERATOR = "paused-by-operator";

/** The pauses that a mistake in a binding or a class can cause. */
const BY_FILTER = ["failing-filter", "waiting-message"];

/** @param {Subscription | Group} consumer */
const operatorsPause = ({ attention }) => attention.find(({ code }) => code === BY_OPERATOR);

/** Says where the filters of a chain are rolled back.
 * @param {Chain} chain */
function rollbackLinks({ binding, steps }) {
  const history = (/** @type {Target} */ target) => href("binding/history", targetOf(target));
  const required = new Set(steps.flatMap((step) => step.required ?? []));
  return h(
    "div",
    "muted",
    "A class's page has its log and its versions.",
    binding && [" To undo a change of the binding, open ", link("its history", history(binding)), "."],
    [...required].map((name) => [
      " See also the ",
      link(`history of ${name}`, history({ required: name })),
      ".",
    ]),
  );
}

/** An operator's pause and another one can apply at the same time.
 * @param {Subscription | Group} consumer */
export function pauseNotices(consumer) {
  const { paused, "paused-code": code, chain } = consumer;
  const own = operatorsPause(consumer);
  return [
    own && notice("warn", own.reason, own.at !== null && h("div", "muted", `Since ${time(own.at)}`)),
    paused &&
      !(own && code === BY_OPERATOR) &&
      notice("warn", paused, remedy(code), chain && BY_FILTER.includes(code ?? "") && rollbackLinks(chain)),
  ];
}

/** @param {Target} target
 * @param {Subscription | Group} consumer */
export function pauseButton(target, consumer) {
  const { topic = "", subscription, group } = target;
  const subject = group ? `the group ${group}` : `the subscription ${subscription} of ${shortTopic(topic)}`;
  const pause = operatorsPause(consumer);
  const [label, done, body] = pause
    ? ["Resume", "Pause ended", `The active filters evaluate the backlog of ${subject} at once.`]
    : [
        "Pause",
        "Delivery paused",
        `Nothing is delivered to ${subject} or rejected for it until someone resumes it. Its backlog grows meanwhile.`,
      ];
  const ask = () =>
    confirm({ title: `${label} delivery?`, body, label, style: "primary" }, async (change) => {
      if (pause) await change("POST subscriptions/resume", { ...target, expect: String(pause.at) });
      else await change("POST subscriptions/pause", { ...target, expect: "none" });
      return done;
    });
  return button(label, ask, { style: "small" });
}
