// The text of something that needs attention.

import { h } from "../lib/dom.js";
import { time } from "../lib/format.js";

/** @param {Attention} item */
export const attentionText = ({ at, instance, reason, command }) => [
  h("small", "", at !== null && `${time(at)} · `, instance && `Instance ${instance} · `, reason),
  command && h("code", "command", command),
];
