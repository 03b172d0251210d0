// An operator on a gateway to a real Pulsar cluster.

import assert from "node:assert/strict";
import { button, finish, look, open, region, row, see, step } from "./browser.js";
import { TOPIC, dropFromQuarantine, filterTopic } from "./tasks.js";
import { setup } from "./weir.js";

const { namespace } = setup;

await step("overview", async () => {
  await open("");
  await see("Connections", region("Gateway"));
  await look("gateway");
});

await filterTopic(namespace, "demo.Swap");

await step("drop works, and release is explained", async () => {
  await dropFromQuarantine(`persistent://${namespace}/invoices`);
  await see("A gateway cannot release messages");
  assert.equal(await button("Release").count(), 0);
});

await step("listing and groups", async () => {
  await open("listing", { namespace });
  await row(TOPIC).waitFor();
  await open("groups");
  await see("No RocketMQ groups yet");
});

await finish();
