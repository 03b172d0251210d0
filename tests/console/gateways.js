// An operator on one of two gateways with a shared state and authentication. Producers and consumers use the other one.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { button, confirm, finish, follow, open, page, region, row, see, signIn, step } from "./browser.js";
import { meetOtherChanges } from "./stale.js";
import { bindCel, numbered, publish, rest, setup, subscribe } from "./weir.js";

const { namespace } = setup;
const target = { topic: `persistent://${namespace}/orders`, subscription: "audit" };
const { topic } = target;
const card = region("audit");
let receives;

await step(
  "sign in",
  async () => {
    await open("");
    await signIn(setup.token);
    await see("Nothing needs attention");
  },
  /status of 401.*session|status of 404.*sign-in/,
);

await step("pause, roll back with recovery, and resume", async () => {
  await bindCel(target, "properties.n != '2'");
  receives = await subscribe(topic, "audit", "--shared");
  await bindCel(target, "properties.n == '4'");
  await publish(topic, numbered(1, 2, 3, 4));
  await receives(numbered(4));
  await open("topic", { topic });
  await see("Backlog 0 entries", card);
  await see("counts of this instance only", card);
  await button("Pause", card).click();
  await confirm("Pause");
  await see(`paused by ${setup.role}`, card);
  await publish(topic, numbered(5));
  await follow("Edit binding", card);
  await follow("History");
  await button("Roll back", row("2 · replaced")).click();
  await confirm("Roll back");
  await see(/^gets 2 messages back$/, region("Rolled back"));
  await open("");
  for (const text of [/^Paused$/, /^Recovering$/]) await see(text, region("Needs attention"));
  await follow(`${namespace}/orders · audit`, region("Needs attention").locator("li").first());
  await button("Resume", card).click();
  await confirm("Resume");
  await receives(numbered(1, 3, 5));
});

await step("a message that the other gateway has quarantined is released", async () => {
  await bindCel(target, "int(properties.n) > 0");
  await publish(topic, numbered("six", 7));
  await receives(numbered(7));
  await open("messages/quarantine", target);
  await see("1 message in all");
  await see("Release returns the originals to their subscription");
  await bindCel(target, "true");
  await button("Release").click();
  await confirm("Release");
  await receives(numbered("six"));
});

await step("every screen opens", async () => {
  await rest("PUT", "/weir/v1/tables/plans?key=id", Buffer.from("id,tier\n7,gold\n"));
  await open("messages", { topic, payload: "#2;" });
  const message = await row("#2;").getByRole("button").textContent();
  for (const [view, params, text] of [
    ["", {}, setup.other],
    ["topics", { namespace }, "orders"],
    ["consumers", target, "Pulsar-CPP"],
    ["groups", {}, "No RocketMQ groups yet"],
    ["messages/decisions", target, "the decisions of this instance"],
    ["messages/why", { ...target, message }, "is not in the cluster's backlog"],
    ["extensions", {}, "weir.Cel"],
    ["extension", { class: "weir.Cel" }, "Counts are those of this instance"],
    ["bindings", {}, `${namespace}/orders`],
    ["binding", target, "Edit binding"],
    ["tables", {}, "id, tier"],
    ["tables/rows", { table: "plans" }, "gold"],
    ["listing", { namespace }, "This client gets 1 topic"],
    ["audit", {}, "subscription.recover"],
    ["messages/quarantine", target, "The quarantine is empty"],
  ]) {
    await open(view, params);
    await see(text, page.getByRole("main"));
    await page.waitForFunction(() => !document.querySelector(".loading"));
    assert.deepEqual(await page.getByRole("alert").allTextContents(), [], view);
  }
});

await meetOtherChanges(namespace);

await finish();
