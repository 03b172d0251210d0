// The content of a message.

import { get } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { time } from "../lib/format.js";
import { parse, pretty } from "../lib/json.js";
import { chips, code, facts, failure, notice } from "./content.js";
import { button } from "./controls.js";
import { dialog } from "./dialogs.js";

const MAX_SHOWN_CHARS = 100_000;

/** Indents JSON, unless that would change more than white space.
 * @param {string} text */
function indented(text) {
  try {
    const result = pretty(parse(text));
    return result.replace(/\s/g, "") === text.replace(/\s/g, "") ? result : text;
  } catch {
    return text;
  }
}

/** Returns the payload as text, and what kind of text that is. A payload that is not itself text is shown decoded.
 * @param {Message} message */
export function payloadOf(message) {
  const { payload, "decoded-payload": decoded } = message;
  const isText = typeof payload === "string";
  // A short Avro or Protobuf payload can be valid text by chance.
  const isOwnText = isText && /^\s*[{["]/.test(payload) && !message.tombstone;
  if (decoded && !isOwnText && decoded !== payload && decoded !== JSON.stringify(payload || undefined))
    return { text: decoded, encoding: message.tombstone ? "tombstone" : "decoded" };
  return isText
    ? { text: payload, encoding: message["payload-encoding"] ?? "text" }
    : { text: payload.base64, encoding: "base64" };
}

/** @param {Message} message */
export function keyOf({ key, "key-is-base64": isBase64, "decoded-key": decoded }) {
  return (!key || isBase64) && decoded && decoded !== "null" ? decoded : key;
}

/** @param {Message} message */
export function messageContent(message) {
  const [{ text, encoding }, key] = [payloadOf(message), keyOf(message)];
  const isCut = message["payload-is-cut"] || text.length > MAX_SHOWN_CHARS;
  return [
    facts({
      Published: message["publish-time"] > 0 && time(message["publish-time"]),
      Producer: message.producer,
      Key: key && code(key),
      Properties: chips(message.properties),
    }),
    h("h3", "", `Payload (${encoding}${isCut ? ", truncated" : ""})`),
    encoding === "base64" && message.undecodable && notice("plain", message.undecodable),
    h("pre", "", indented(text.slice(0, MAX_SHOWN_CHARS))),
  ];
}

/** Returns whether the caller can read a message by its id. A RocketMQ id has no colon.
 * @param {Page} page
 * @param {MessageRef} message */
export const canRead = ({ session }, { id }) => !session["read-only"] && /^\d+:\d+:/.test(id);

/** Reads a stored message, and returns its content.
 * @param {MessageRef} message
 * @param {AbortSignal} signal
 * @returns {Promise<Child>} */
export async function storedContent({ topic, id }, signal) {
  try {
    const [message] = (await get("messages", { topic, message: id }, signal)).messages;
    return message ? messageContent(message) : notice("plain", "The topic stores no such message.");
  } catch (error) {
    return failure(error);
  }
}

/** Returns a button that shows a message. Reading every message of a live table would load the broker.
 * @param {Page} page
 * @param {MessageRef} message */
export function payloadButton(page, message) {
  const show = async () => {
    const body = h("div", "stack", "Reading the message…");
    dialog(`Message ${message.id}`, body);
    fill(body, await storedContent(message, page.signal));
  };
  return canRead(page, message) && button("Show", show, { style: "small" });
}
