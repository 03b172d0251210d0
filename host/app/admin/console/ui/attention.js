// Things that need attention.

import { h } from "../lib/dom.js";
import { time } from "../lib/format.js";

/** The most items of one kind that the overview has. */
export const MAX_PER_KIND = 20;

/** @param {Attention} item */
export const attentionText = ({ at, instance, reason, command }) => [
  h("small", "", at !== null && `${time(at)} · `, instance && `Instance ${instance} · `, reason),
  command && h("code", "command", command),
];
