// A visitor to `weir demo`, which has something in every view.

import assert from "node:assert/strict";
import { finish, follow, look, open, page, region, row, see, step } from "./browser.js";
import { followLinks } from "./links.js";

await step("the lookup table is in use", async () => {
  await open("tables");
  await see("Active", row("opted-out"));
  await open("topic", { topic: "orders" });
  await see("opted-out", region("marketing"));
  await see(/\d+ rejected/, region("marketing"));
});

await step("a decision leads to the class that a group has uploaded", async () => {
  await follow("RocketMQ groups");
  await follow("Live decisions");
  await row("compliance").first().getByRole("link").focus();
  await page.keyboard.press("Enter");
  await follow("demo.LargeTransfers");
  await see("filter · component · Transfers@compliance");
  assert.equal(await page.getByRole("heading", { level: 1 }).textContent(), "demo.LargeTransfers");
  await look("group-class");
  await page.goBack();
});

await followLinks();
await finish();
