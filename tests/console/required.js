// An operator hides a field from all roles but one. It is the same in every mode.

import assert from "node:assert/strict";
import { button, confirm, dialog, field, look, open, page, region, row, see, step } from "./browser.js";
import { bindCel, bindings, publish, rest, subscribe } from "./weir.js";

export async function hideField(namespace) {
  const topic = `persistent://${namespace}/customers`;
  const stored = async () => (await bindings()).filter((binding) => binding.topic === topic);

  await step("a required binding is created beside an ordinary one, and keeps its roles", async () => {
    const receives = await subscribe(topic, "s");
    await bindCel({ topic }, "true");
    await open("binding", { kind: "topic" });
    await field("Name").fill(topic);
    await field("Required binding").fill("pii");
    await field("Except for roles").fill("billing, audit");
    await page.getByText("Copies in other topics").click();
    await field("Topics without its copies").fill(`${namespace}/a{1,2}\n${namespace}/b\n`);
    await page.getByText("Copies in other topics").click();
    await field("Class").selectOption("weir.Redact");
    await button("Edit as JSON").click();
    const config = { fields: [{ path: "email", action: "keep-last", count: 2 }] };
    await page.locator("textarea:visible").fill(JSON.stringify(config));
    await button("Save binding").click();
    await confirm("Save");
    await row("required: pii").getByRole("link").first().click();
    await button("Save binding").click();
    await confirm("Save");
    await see("Binding unchanged");
    assert.deepEqual(
      (await stored()).map((binding) => binding["except-roles"]),
      [undefined, ["billing", "audit"]],
    );
    assert.deepEqual((await stored())[1]["no-copies-in"], [`${namespace}/a{1,2}`, `${namespace}/b`]);
    await publish(topic, [{ payload: '{"email":"ann@x"}' }]);
    await receives([{ payload: '{"email":"***@x"}' }]);
  });

  await step(
    "a mask that makes a filter reject is saved only on purpose",
    async () => {
      const other = `${topic}-compared`;
      await subscribe(other, "s");
      await bindCel({ topic: other, sees: "output" }, 'payload.email.indexOf("ann") == 0');
      await publish(other, [{ payload: '{"email":"ann@x"}' }]);
      await open("binding", { kind: "topic" });
      await field("Name").fill(other);
      await field("Required binding").fill("masked");
      await field("Class").selectOption("weir.Redact");
      await button("Edit as JSON").click();
      const config = { fields: [{ path: "email", action: "keep-last", count: 2 }] };
      await page.locator("textarea:visible").fill(JSON.stringify(config));
      await button("Save binding").click();
      await button("Save", dialog).click();
      await see("nothing was changed, because a filter would see other values", dialog);
      assert.doesNotMatch(await dialog.innerText(), /--allow-rejects/);
      await dialog.getByLabel("Do it anyway").check();
      await confirm("Save");
      await see("Binding created");
    },
    /status of 412.*bindings\?/,
  );

  await step(
    "a filter that reads a redacted value says which one it means",
    async () => {
      await open("binding", { topic, subscription: "s" });
      await field("expression").fill("payload.email != ''");
      await button("Save binding").click();
      await see("whether it judges the original or the redacted value", page.getByRole("alert"));
      assert.equal(await dialog.count(), 0);
      await field("If a filter reads a redacted value").selectOption("output");
      await button("Save binding").click();
      await confirm("Save");
      assert.equal((await stored()).find((it) => it.subscription === "s").sees, "output");
      await rest("DELETE", `/weir/v1/bindings?topic=${topic}&subscription=s`);
    },
    /status of 409.*bindings/,
  );

  await step(
    "a remedy names no command",
    async () => {
      await open("binding", { topic, required: "hashed" });
      await field("Class").selectOption("weir.Redact");
      await button("Edit as JSON").click();
      await page.locator("textarea:visible").fill('{"fields": [{"path": "name", "action": "hash"}]}');
      await button("Save binding").click();
      await see("plugins.hash-key-file", page.getByRole("alert"));
      assert.doesNotMatch(await page.getByRole("alert").innerText(), /weir try/);
    },
    /status of 422.*bindings/,
  );

  await step("a message is shown before and after, and deleting leaves the ordinary binding", async () => {
    await open("messages", { topic, as: "support" });
    await see("Required bindings applied: pii");
    await row("***@x").getByRole("button").click();
    await see("ann@x", region("Before"));
    await see("***@x", region("After"));
    await look("before-and-after");
    await page.keyboard.press("Escape");
    await open("binding", { topic, required: "pii" });
    await button("Delete binding").click();
    await see("would show something that is hidden now", dialog);
    await confirm("Delete");
    await see("Binding deleted");
    assert.deepEqual(
      (await stored()).map((binding) => binding.required),
      [undefined],
    );
  });
}
