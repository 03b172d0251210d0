// The content of a message.

import { h } from "../lib/dom.js";
import { time } from "../lib/format.js";
import { parse, pretty } from "../lib/json.js";
import { chips, code, facts } from "./content.js";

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

/** @param {Message} message */
export function messageContent(message) {
  const { payload } = message;
  const [text, encoding] =
    typeof payload === "string"
      ? [payload, message["payload-encoding"] ?? "text"]
      : [payload.base64, "base64"];
  const isCut = message["payload-is-cut"] || text.length > MAX_SHOWN_CHARS;
  return [
    facts({
      Published: time(message["publish-time"]),
      Producer: message.producer,
      Key: message.key && code(message.key),
      Properties: chips(message.properties),
    }),
    h("h3", "", `Payload (${encoding}${isCut ? ", truncated" : ""})`),
    h("pre", "", indented(text.slice(0, MAX_SHOWN_CHARS))),
  ];
}
