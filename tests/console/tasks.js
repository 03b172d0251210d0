// What an operator does in the same way in every mode.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import {
  button,
  confirm,
  dialog,
  field,
  follow,
  look,
  open,
  page,
  region,
  row,
  see,
  step,
} from "./browser.js";
import { MARKUP, bindings, guestPath, numbered, publish, register, rest, subscribe } from "./weir.js";

export const SUBSCRIPTION = "<i id=injected>audit";
export const TOPIC = "<img id=injected src=x>orders";

export async function dropFile(...files) {
  const dataTransfer = await page.evaluateHandle(
    (all) => {
      const transfer = new DataTransfer();
      for (const base64 of all)
        transfer.items.add(
          new File([Uint8Array.from(atob(base64), (char) => char.charCodeAt(0))], "filter.wasm"),
        );
      return transfer;
    },
    files.map((bytes) => bytes.toString("base64")),
  );
  await page.getByText("Drop an extension here").dispatchEvent("drop", { dataTransfer });
}

/** Uploads the filter for even numbers, binds it and follows its decisions. Returns the consumer's check. */
export async function filterTopic(namespace, className) {
  const topic = `persistent://${namespace}/${TOPIC}`;
  let receives;

  await step("upload by drag and drop", async () => {
    await follow("Extensions");
    await dropFile(readFileSync(guestPath("even")));
    await look("upload");
    await confirm("Upload");
    await page.getByRole("heading", { name: className, exact: true }).waitFor();
  });

  await step("bind with a preview", async () => {
    receives = await subscribe(topic, SUBSCRIPTION);
    await publish(topic, numbered(1, 2, 3, 4));
    await receives(numbered(1, 2, 3, 4));
    await open("topics", { namespace });
    await follow(TOPIC);
    await follow("Bind a filter", region(SUBSCRIPTION));
    await field("expression").fill("payload.typo > 1");
    await button("Run preview").click();
    await see("Accepts 0 of 4 recent messages");
    assert.equal(await region("Preview").locator(".notice.warn").count(), 1);
    await field("expression").fill("properties.n != '4'");
    await button("Run preview").click();
    await see("Accepts 3 of 4 recent messages");
    await button("Add filter").click();
    await see("Try the binding", region("Preview"));
    await field("Class").last().selectOption(className);
    await button("Move up").last().click();
    await button("Run preview").click();
    await see("Accepts 1 of 4 recent messages");
    await look("binding");
    await button("Save binding").click();
    await see("acknowledged permanently", dialog);
    const saved = async () => (await bindings()).find((binding) => binding.topic === topic);
    assert.equal(await saved(), undefined);
    await confirm("Save");
    assert.deepEqual(
      (await saved()).filters.map((filter) => filter.class),
      [className, "weir.Cel"],
    );
  });

  await step("watch decisions", async () => {
    await follow("Live decisions");
    await see(/^Live$/);
    await page.mouse.move(0, 0);
    await publish(topic, numbered(4, 5, 6, 8, 10));
    await receives(numbered(6, 8, 10));
    await row("accepted").nth(2).waitFor();
    await see(className, row("rejected").first());
    await see("weir.Cel", row("rejected").last());
    await look("decisions");
    await row("rejected").first().getByRole("button", { name: "Show" }).click();
    await see(`${MARKUP} #5;`, dialog);
    await page.keyboard.press("Escape");
    await page.goBack();
    await see("80% pass");
    await see("75% pass");
    await see("60% of all");
    await look("topic");
  });

  await step("find a rejected message", async () => {
    await follow("Peek at messages");
    await see("9 shown");
    await look("peek");
    await field("Payload contains").fill("#5;");
    await page.keyboard.press("Enter");
    await see("1 shown");
    await row(MARKUP).getByRole("button").click();
    await see(`${MARKUP} #5;`, dialog);
    await look("message");
    await page.keyboard.press("Escape");
    await follow("Diagnose");
    await follow("Evaluate again");
    await page.reload();
    await see(/^rejected$/, region(SUBSCRIPTION).locator("header"));
    await see(className, row("dry run"));
    await see(`${MARKUP} #5;`, region("Content"));
    await look("why");
    await follow("Peek");
    await field("Payload contains").fill("#4;");
    await page.keyboard.press("Enter");
    await see("2 shown");
    await row(MARKUP).first().getByRole("link", { name: "Diagnose" }).click();
    await see('properties.n = "4"', region(SUBSCRIPTION));
  });

  return { topic, receives };
}

/** Makes a filter fail on two messages, and drops the first from the quarantine. Returns the consumer's check. */
export async function dropFromQuarantine(topic) {
  await register("misbehaving");
  await rest("PUT", "/weir/v1/bindings", { topic, filters: ["demo.Misbehaving"] });
  const receives = await subscribe(topic, "billing");
  await publish(topic, [{ payload: "fine", properties: { do: "log", text: MARKUP } }]);
  await receives([{ payload: "fine" }]);
  await publish(
    topic,
    [MARKUP, "second"].map((payload) => ({ payload, properties: { do: "error" } })),
  );
  await open("messages/quarantine", { topic, subscription: "billing" });
  const rows = row("told to return an error");
  await rows.nth(1).waitFor();
  await look("quarantine");
  await rows.first().getByRole("button").first().click();
  await see(MARKUP, dialog);
  await confirm("Close");
  await see("2 messages in all");
  const message = await rows.first().getByRole("button").first().textContent();
  await button("Drop", rows.last()).click();
  await confirm("Cancel");
  await button("Drop", rows.first()).press("Enter");
  await confirm("Drop");
  await rows.nth(1).waitFor({ state: "detached" });
  await page.locator("main:focus-within").waitFor();
  assert.equal(await rows.count(), 1);
  await open("messages/why", { topic, subscription: "billing", message });
  await see("dropped from the quarantine", region("billing"));
  await page.goBack();
  return receives;
}
