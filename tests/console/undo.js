// A mistake in a binding, and what an operator does about it. It is the same in every mode.

import assert from "node:assert/strict";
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
import { bindCel, expressionOf, numbered, publish, subscribe } from "./weir.js";

const GOOD = "properties.n != '2'";
const BAD = "properties.n == '5'";

export async function undoMistake(namespace) {
  const topic = `persistent://${namespace}/payments`;
  const target = { topic, subscription: "<i id=injected>ledger" };
  const status = page.getByRole("status");
  let receives;

  async function save(expression) {
    await open("binding", target);
    await field("expression").fill(expression);
    await button("Save binding").click();
  }

  await step("saving names its outcome and the overridden binding", async () => {
    receives = await subscribe(topic, target.subscription);
    await bindCel({ topic }, "true");
    await save(GOOD);
    await see(/overrid|no longer appl/, dialog);
    await confirm("Save");
    await see(`Binding created. It overrides weir.Cel on all subscriptions of ${namespace}/payments`, status);
    await button("Dismiss").click();
    await save(GOOD);
    await confirm("Save");
    await see("Binding unchanged", status);
    await publish(topic, numbered(1, 2));
    await receives(numbered(1));
  });

  await step(
    "a concurrent edit is not overwritten",
    async () => {
      await open("binding", target);
      await field("expression").fill(BAD);
      await bindCel(target, "key != 'first'");
      await button("Save binding").click();
      await see("changed after you opened it");
      await see("key != 'first'", region("Active binding"));
      await look("conflict");
      await button("Replace it with mine").click();
      // Only weir can notice a change that is made while the dialog is open.
      await dialog.waitFor();
      await bindCel(target, "key != 'second'");
      await confirm("Save");
      await see("key != 'second'", region("Active binding"));
      assert.equal(await expressionOf(target), "key != 'second'");
      assert.equal(await field("expression").inputValue(), BAD);
      await button("Replace it with mine").click();
      await confirm("Save");
      await see("Binding replaced", status);
      assert.equal(await expressionOf(target), BAD);
    },
    /status of 412.*bindings\?/,
  );

  await step(
    "roll back without recovery, and rewind to the mistake",
    async () => {
      await publish(topic, numbered(3, 4, 5));
      await receives(numbered(5));
      await follow("Edit binding", region(target.subscription));
      await follow("History");
      await button("Roll back", row("4 · replaced")).click();
      await bindCel(target, "false");
      await button("Roll back", dialog).click();
      await see("has changed in the meantime", dialog);
      await confirm("Cancel");
      assert.equal(await expressionOf(target), "false");
      await row("5 · replaced").waitFor();
      await button("Roll back", row("2 · replaced")).click();
      await see("change 2 and 3 later changes", dialog);
      await see(GOOD, dialog);
      await dialog.getByLabel("Return the messages").uncheck();
      await confirm("Roll back");
      assert.equal(await expressionOf(target), GOOD);
      await see(/^retained$/, region("Rolled back"));
      await row("6 · rolled back").waitFor();
      await look("history");
      await button("Rewind", region("Rolled back")).click();
      await look("rewind");
      await confirm("Rewind");
      await see("gets 2 messages back", page.getByRole("status"));
      await receives(numbered(3, 4));
    },
    /status of 412.*rollback/,
  );

  await step("a lookup names the histories that exist, and a deleted binding is restored", async () => {
    await follow("Settings");
    await button("Delete binding").click();
    await confirm("Delete");
    assert.equal(await expressionOf(target), undefined);
    await follow("Look up a history");
    await field("Name").fill(`${topic}s`);
    await button("Show history").click();
    await see(
      `Deleted: ${namespace}/payments, subscription "${target.subscription}"`,
      page.getByRole("alert").getByRole("link"),
    );
    await see(`all subscriptions of ${namespace}/payments`, page.getByRole("alert").getByRole("link"));
    assert.equal(await field("Name").inputValue(), `${topic}s`);
    await field("Name").fill(topic);
    await field("Subscription").fill(target.subscription);
    await button("Show history").click();
    await button("Roll back", row("7 · deleted")).click();
    await confirm("Roll back");
    assert.equal(await expressionOf(target), GOOD);
  });

  await step("see the consumers, and rewind to the start", async () => {
    await open("topic", { topic });
    await follow("Consumers");
    await see(/^127\.0\.0\.1:\d+$/, row("Pulsar-CPP"));
    assert.equal(await row("").count(), 1);
    await look("consumers");
    await page.goBack();
    await button("Rewind").click();
    await field("Time").fill("2999-01-01T00:00");
    await button("Rewind", dialog).click();
    await see("The time is in the future. Choose an earlier one.", dialog);
    await field("Rewind to").selectOption("earliest");
    await confirm("Rewind");
    await receives(numbered(1, 3, 4, 5));
  });

  await step("the audit log has the changes, newest first", async () => {
    await follow("Audit log");
    await row("extension.register").first().waitFor();
    await look("audit");
    await field("Target").fill(topic);
    await button("Show").click();
    await row("extension.register").first().waitFor({ state: "detached" });
    await see(/subscription\.rewind/, row("").first());
    await see("to earliest", row("").first());
    await page.getByRole("searchbox").fill("binding.remove");
    await row("subscription.rewind").first().waitFor({ state: "detached" });
    assert.equal(await row(target.subscription).count(), 1);
  });
}
