// An operator on a gateway to a real Pulsar cluster.

import { readFileSync } from "node:fs";
import { button, dialog, finish, look, open, region, row, see, step } from "./browser.js";
import { TOPIC, dropFile, dropFromQuarantine, filterTopic } from "./tasks.js";
import { renameField } from "./drift.js";
import { followLinks } from "./links.js";
import { hideField } from "./required.js";
import { undoMistake } from "./undo.js";
import { guestPath, rest, setup } from "./weir.js";

const { namespace } = setup;

await step("overview", async () => {
  await open("");
  await see("Connections", region("Gateway"));
  await look("gateway");
});

await step(
  "a change fails for an unreachable instance",
  async () => {
    await see("unreachable: no report for", region("Gateway"));
    await see(`weir gateway forget ${setup.vanished}`, region("Needs attention").locator("li").first());
    await open("extensions");
    await dropFile(readFileSync(guestPath("region")));
    await button("Upload", dialog).click();
    await see(`not been confirmed by ${setup.vanished} (unreachable)`);
    await look("warning");
    await button("Cancel", dialog).click();
    await rest("DELETE", `/weir/v1/gateway/instances?instance=${setup.vanished}`);
  },
  /status of 504.*extensions\?/,
);

await filterTopic(namespace, "demo.Swap");

await step("the overview searches the gateway's subscriptions", async () => {
  await open("", { "gateway-search": "orders" });
  await row(TOPIC).waitFor();
  await see("1–1 of 1", region("Subscriptions on this instance"));
});

await step("drop works", () => dropFromQuarantine(`persistent://${namespace}/invoices`));

await undoMistake(namespace);
await hideField(namespace);
await renameField(namespace);

await step("listing and groups", async () => {
  await open("listing", { namespace });
  await row(TOPIC).waitFor();
  await open("groups");
  await see("No RocketMQ groups yet");
});

await followLinks();
await finish();
