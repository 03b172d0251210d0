// Forms take pasted names, keep their input and name the cause, and dialogs describe their change. It is the same in
// every mode, and for a tenant's admin.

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
import { bindCel, bindings, expressionOf, numbered, publish, rest, subscribe } from "./weir.js";

const alert = page.getByRole("alert");

/** `suffix` completes the name of a required binding. */
export async function useForms(namespace, suffix = "") {
  const topic = `persistent://${namespace}/parcels`;
  const target = { topic, subscription: "depot" };
  let receives;

  await step("one subscription gets its own binding under a wider one", async () => {
    await rest("PUT", `/admin/v2/persistent/${namespace}/parcels/partitions`, 2);
    receives = await subscribe(topic, target.subscription);
    await bindCel({ topic }, "properties.n != '1'");
    await publish(`${topic}-partition-1`, numbered(1, 2));
    await receives(numbered(2));
    await open("topic", { topic });
    await follow("Bind a filter", region("depot"));
    assert.equal(await field("Subscription").inputValue(), "depot");
  });

  await step(
    "a mistake is named beside the input, which a change of tab or class and Back keep",
    async () => {
      await field("expression").fill("key ==");
      await button("Save binding").click();
      await see("expression", alert);
      assert.equal(await dialog.count(), 0);
      await follow("History");
      await see("No recorded changes");
      await follow("Settings");
      assert.equal(await field("expression").inputValue(), "key ==");
      await follow("Tables");
      await page.getByRole("heading", { name: "Tables", exact: true }).waitFor();
      await page.goBack();
      await field("Class").selectOption("weir.Redact");
      await field("Subscription").fill("");
      await button("Run preview").click();
      await see("enter a name under Required binding", region("Preview"));
      await field("Subscription").fill("depot");
      await field("Class").selectOption("weir.Cel");
      assert.equal(await field("expression").inputValue(), "key ==");
      await button("Add filter").click();
      await field("expression").nth(1).fill("key != 'pasted'");
      await button("Move up").last().click();
      await button("Save binding").click();
      await see(/^Filter 2: weir\.Cel/, alert);
      await button("Remove filter").last().click();
      await field("Name").fill("a/b");
      await button("Save binding").click();
      await see(/^(?!the body).*a\/b/, alert);
      await field("Name").fill(` ${topic} `);
      await field("Subscription").fill("depot ");
      await button("Save binding").click();
      await confirm("Save");
      assert.equal(await expressionOf(target), "key != 'pasted'");
      await open("binding/history");
      await field("Name").fill("a/b");
      await button("Show history").click();
      await see("a/b", alert);
      assert.equal(await field("Name").inputValue(), "a/b");
    },
    /status of 4(00|22).*bindings\/(preview|check|history)/,
  );

  await step("searches find what the page shows", async () => {
    await open("bindings", { search: "'pasted'" });
    await see("1–1 of 1");
    await open("audit");
    await field("Target").fill(`${namespace}/parcels `);
    await button("Show").click();
    await see("1–2 of 2");
  });

  await step("a diagnosis shows the expression that decided, and a rewind names its partition", async () => {
    await open("messages", { topic, payload: "#1;" });
    const id = await row("#1;").getByRole("button").textContent();
    await follow("Diagnose");
    await see("has been changed or removed since", region("depot"));
    await see("properties.n != '1'", row("changed since"));
    await see("key != 'pasted'", region("depot"));
    await look("changed-since");
    await open("topic", { topic });
    await button("Rewind").click();
    await field("Rewind to").selectOption("message");
    await field("Message id").fill("yesterday");
    await button("Rewind", dialog).click();
    await see("Enter a message id", dialog);
    await field("Message id").fill(`${id} `);
    await see("It moves in partition 1, and stays in any other", dialog);
    await confirm("Rewind");
    await see("rewound in partition 1", page.getByRole("status"));
    await receives(numbered(1, 2));
    await button("Rewind").click();
    await field("Rewind to").selectOption("earliest");
    await confirm("Rewind");
    assert.equal(await page.getByRole("status").innerText(), "Subscription depot rewound");
  });

  await step(
    "an id without a message gets its cause, and no content",
    async () => {
      await open("messages/why", { ...target, message: "999999999:0:1" });
      await see("has no message 999999999:0", alert);
      assert.equal(await region("Content").count(), 0);
    },
    /status of 404.*why/,
  );

  await step(
    "live decisions do not wait for a misspelt name",
    async () => {
      await open("messages/decisions", { topic: `${topic}s` });
      await see("There is no topic");
      await open("messages/decisions", { topic, subscription: "depots" });
      await see("has no subscription depots");
    },
    /status of 404.*subscriptions/,
  );

  await step(
    "the rollback of a required binding names its topics, and warns of what it reveals",
    async () => {
      const [required, other] = [`mail${suffix}`, `${topic}-returns`];
      const filters = [{ class: "weir.Redact", config: { fields: [{ path: "email", action: "remove" }] } }];
      await rest("PUT", `/admin/v2/persistent/${namespace}/parcels-returns/subscription/s`);
      await publish(other, [{ payload: '{"email":"ann@x"}' }]);
      for (const to of [`${topic}-old`, other])
        await rest("PUT", "/weir/v1/bindings", { topic: to, required, filters });
      await open("binding/history");
      await field("Required binding").fill(required);
      await button("Show history").click();
      await see(`For the required binding ${required}.`);
      await button("Roll back", row("2 · replaced")).click();
      await see("parcels-returns", dialog.locator('[data-key="Active"]'));
      await see("parcels-old", dialog.locator('[data-key="Afterwards"]'));
      await see("would show something that is hidden now", dialog);
      await confirm("Roll back");
      await page.reload();
      await button("Show rewind").click();
      await region("Rolled back").waitFor();
      assert.equal((await bindings()).find((it) => it.required === required).topic, `${topic}-old`);
    },
  );
}
