// The connected consumers of a subscription.

import { get } from "../lib/api.js";
import { count, fullTopic, shortTopic, time } from "../lib/format.js";
import { href } from "../lib/links.js";
import { code, empty, heading, link, notice } from "../ui/content.js";
import { table, wholeList } from "../ui/lists.js";

/** The most consumers that weir lists for a subscription. */
const MAX_CONSUMERS = 1000;

/** @param {Consumer} consumer */
const identify = ({ name, address, partition }) => `${name} ${address} ${partition ?? ""}`;

/** @param {Consumer} consumer */
function connectedSince({ "connected-since": text }) {
  const millis = Date.parse(text);
  return Number.isNaN(millis) ? text || "–" : time(millis);
}

/** @param {Page} page */
export function consumersView(page) {
  const { subscription } = page.params;
  if (!page.params.topic || !subscription) throw new Error("The address names no subscription.");
  const topic = fullTopic(page.params.topic);
  let isCut = false;
  return [
    heading("Consumers", [
      `Connected to the subscription ${subscription} of `,
      link(shortTopic(topic), href("topic", { topic })),
    ]),
    page.session.mode === "gateway" &&
      notice("plain", "A consumer that connects through a gateway has the gateway's address."),
    wholeList(page, {
      noun: "consumers",
      async load() {
        const all = await get("subscriptions", { topic }, page.signal);
        const connected = all.find(({ name }) => name === subscription)?.connected;
        if (!connected) throw new Error(`The topic has no subscription ${subscription}.`);
        isCut = connected.length >= MAX_CONSUMERS;
        return connected;
      },
      text: (row) => `${identify(row)} ${row["client-version"]}`,
      none: () => empty("groups", "No consumer is connected", "Consumers appear here when they subscribe."),
      render: (rows) => [
        isCut && notice("plain", `Only the first ${count(MAX_CONSUMERS)} are shown and searched.`),
        table(rows, identify, [
          ["Name", (row) => row.name || "–"],
          rows.some((row) => row.partition !== null) && [
            "Partition",
            (row) => count(row.partition),
            "number",
          ],
          ["Address", (row) => code(row.address || "–")],
          ["Client", (row) => row["client-version"] || "–"],
          ["Since", connectedSince, "fit"],
          ["Unacknowledged", (row) => count(row.unacknowledged), "number"],
        ]),
      ],
    }),
  ];
}
