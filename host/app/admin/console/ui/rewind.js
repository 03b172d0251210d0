// The dialog that rewinds a subscription, or returns only the messages that it has missed.

import { get, revisionOf } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { plural, shortTopic, time as formatTime } from "../lib/format.js";
import { notice } from "./content.js";
import { checkbox, field, input, select } from "./controls.js";
import { confirm, stateFor } from "./dialogs.js";

const POSITIONS = [
  ["time", "A publish time"],
  ["message", "A message"],
  ["earliest", "The earliest stored message"],
];

/** Says what a recovery has done, and what is left to do.
 * @param {Rewind} result */
function describe({ topic, subscription, returning, doubt, note, problem, missing, busy }) {
  const amount = returning === null ? "its missed messages" : plural(returning, "message");
  const twice = doubt
    ? `Messages may arrive twice, because ${doubt}`
    : "Any that weir has forgotten arrive twice";
  const left = [
    problem,
    ...missing,
    busy && "its consumers held messages; stop them, and repeat this",
  ].filter(Boolean);
  return [
    `Subscription ${subscription} of ${shortTopic(topic)} ${returning === 0 ? "has missed no stored message that its filters now accept" : `gets ${amount} back`}`,
    returning !== 0 && twice,
    note && `Note: ${note}`,
    left.length > 0 && `The recovery is incomplete: ${left.join("; ")}`,
  ]
    .filter(Boolean)
    .join(". ");
}

/** @param {Session} session
 * @param {{ topic: string, subscription: string }} target
 * @param {string} [proposed] Message ids, or `earliest`.
 * @param {number | null} [mistakeTime] The time since which acknowledged messages are skipped.
 * @param {(result: Rewind) => void} [onRecovered] Called if the user accepts the proposed recovery. */
export async function rewind(session, { topic, subscription }, proposed, mistakeTime, onRecovered) {
  const title = "Rewind this subscription?";
  const found = await stateFor(title, get("subscriptions", { topic, subscription }));
  if (!found) return;
  const expect = revisionOf(found[0]);
  const earlier =
    Number(expect) > 0 && notice("plain", `It was last rewound at ${formatTime(Number(expect))}.`);
  const kind = select(POSITIONS, { onchange: adapt });
  const time = input({ type: "datetime-local", step: "any", required: true });
  const id = input({ required: true, placeholder: "ledger:entry:partition", oninput: adapt });
  const extent = h("div");
  const [timeField, idField] = [field("Time", time, "In your time zone."), field("Message id", id)];
  const force = checkbox("Even if this skips unacknowledged messages");
  const onlyMissed = checkbox("Skip the messages that consumers have acknowledged since then", !!mistakeTime);
  const ignoreQuota = checkbox("Even if the backlog then exceeds a quota");
  onlyMissed.node.addEventListener("change", adapt);
  ignoreQuota.node.hidden = session.mode !== "gateway";
  const isRecovery = () => !onlyMissed.node.hidden && onlyMissed.read();

  function adapt() {
    timeField.hidden = time.disabled = kind.value !== "time";
    idField.hidden = id.disabled = kind.value !== "message";
    onlyMissed.node.hidden = kind.value !== "time" && !mistakeTime;
    force.node.hidden = kind.value === "earliest" || isRecovery();
    fill(extent, partitions() && notice("plain", `It moves in ${partitions()}, and stays in any other.`));
  }

  /** A message id moves only its own partition. */
  function partitions() {
    const numbers = id.value.split(",").flatMap((part) => /^\s*\d+:\d+:(\d+)/.exec(part)?.[1] ?? []);
    if (kind.value !== "message" || !numbers.length) return "";
    return `${numbers.length > 1 ? "partitions" : "partition"} ${numbers.join(", ")}`;
  }

  function position() {
    if (kind.value === "time") {
      const millis = new Date(time.value).getTime();
      if (millis > Date.now()) throw new Error("The time is in the future. Choose an earlier one.");
      return String(Math.max(0, millis));
    }
    if (kind.value === "earliest") return kind.value;
    // The same parameter also accepts `latest` and times.
    if (!id.value.includes(":"))
      throw new Error(
        "Enter a message id as Peek shows it, such as 12:34:-1 for ledger, entry and partition.",
      );
    return id.value.replace(/\s/g, "");
  }

  if (proposed === "earliest") {
    kind.value = proposed;
  } else if (proposed) {
    kind.value = "message";
    id.value = proposed;
  }
  adapt();
  const effect = `The subscription ${subscription} of ${shortTopic(topic)} gets the stored messages from this position again. The active filters evaluate them, and its consumers reconnect.`;
  const options = [onlyMissed.node, force.node, ignoreQuota.node];
  const body = [h("p", "", effect), earlier, field("Rewind to", kind), timeField, idField, extent, options];
  confirm({ title, body, label: "Rewind" }, async (change) => {
    const request = { topic, subscription, expect, "ignore-quota": ignoreQuota.read() };
    if (isRecovery()) {
      const start =
        kind.value === "time" ? { since: position() } : { since: String(mistakeTime), position: position() };
      const { rewinds, warnings } = await change("POST subscriptions/recover", { ...request, ...start });
      if (start.position && start.position === proposed) onRecovered?.(rewinds[0]);
      return { lasting: [...rewinds.map(describe), ...warnings.map((it) => `Warning: ${it}`)].join(". ") };
    }
    await change("POST subscriptions/rewind", { ...request, position: position(), force: force.read() });
    return `Subscription ${subscription} rewound${partitions() && ` in ${partitions()}`}`;
  });
}
