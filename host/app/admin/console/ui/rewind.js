// The dialog that rewinds a subscription.

import { call } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { shortTopic } from "../lib/format.js";
import { notice } from "./content.js";
import { checkbox, field, input, select } from "./controls.js";
import { confirm } from "./dialogs.js";

const POSITIONS = [
  ["time", "A publish time"],
  ["message", "A message"],
  ["earliest", "The earliest stored message"],
];

/** @param {{ topic: string, subscription: string }} target
 * @param {string} [proposed] Message ids, or `earliest`. */
export function rewind({ topic, subscription }, proposed) {
  const kind = select(POSITIONS, { onchange: adapt });
  const time = input({ type: "datetime-local", step: "any", required: true });
  const id = input({ required: true, placeholder: "ledger:entry:partition", oninput: adapt });
  const extent = h("div");
  const [timeField, idField] = [field("Time", time, "In your time zone."), field("Message id", id)];
  const force = checkbox("Even if this skips unacknowledged messages");

  function adapt() {
    timeField.hidden = time.disabled = kind.value !== "time";
    idField.hidden = id.disabled = kind.value !== "message";
    force.node.hidden = kind.value === "earliest";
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
  const effect = `The subscription ${subscription} of ${shortTopic(topic)} gets the stored messages from this position again, including those that it has acknowledged. The active filters evaluate them, and its consumers reconnect.`;
  const body = [h("p", "", effect), field("Rewind to", kind), timeField, idField, extent, force.node];
  confirm({ title: "Rewind this subscription?", body, label: "Rewind" }, async () => {
    await call("POST", "subscriptions/rewind", {
      topic,
      subscription,
      position: position(),
      force: force.read(),
    });
    return `Subscription ${subscription} rewound${partitions() && ` in ${partitions()}`}`;
  });
}
