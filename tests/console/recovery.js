// Pauses, and the rollback of a table with its recovery.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { button, confirm, field, follow, look, open, region, row, see, step } from "./browser.js";
import { bindCel, numbered, publish, rest, subscribe } from "./weir.js";

const target = { topic: "persistent://public/default/tickets", subscription: "desk" };
const { topic } = target;
const NOTE = "long ".repeat(400);

const put = (rows, query = "") =>
  rest("PUT", `/weir/v1/tables/allowed?key=n${query}`, Buffer.from(JSON.stringify(rows)));
const rowsOf = (...keys) => keys.map((n) => ({ n: String(n), note: NOTE }));

export async function recover() {
  let receives;

  await step("the rollback of a table returns only the missed messages", async () => {
    await put(rowsOf(1, 2, " 3 "));
    await bindCel(target, "properties.n in table('allowed')");
    receives = await subscribe(topic, "desk");
    await put(rowsOf(2, " 3 "));
    await publish(topic, numbered(1, 2));
    await receives(numbered(2));
    await open("topic", { topic });
    await see("Backlog 0", region("desk"));
    await open("tables/rows", { table: "allowed" });
    await button("Roll back").click();
    await confirm("Roll back");
    await see(/^gets 1 message back$/, region("Rolled back"));
    assert.equal(await button("Rewind").count(), 0);
    await look("recovered");
    await receives(numbered(1));
  });

  await step(
    "a table shows a whole row, also if its key has spaces, and says that it has expired",
    async () => {
      await field("Key").fill(" 3 ");
      await button("Look up").click();
      const note = region("The row with this key").getByText(NOTE.trim());
      assert.ok(
        await note.evaluate((cell) => cell.scrollHeight <= cell.clientHeight && cell.offsetHeight > 100),
      );
      await bindCel(target, "true");
      await put(rowsOf(1, 2, " 3 "), "&max-age=1");
      await open("tables");
      await see("Unusable", row("allowed"));
      await follow("allowed");
      await see("Extensions cannot use this table");
      await rest("DELETE", "/weir/v1/tables/allowed");
    },
  );

  await step("a pause by a failing expression leads to the binding's history", async () => {
    const filters = [{ class: "weir.Cel", config: { expression: "int(key) > 0" } }];
    await rest("PUT", "/weir/v1/bindings", { ...target, filters, "on-failure": "pause" });
    await publish(topic, numbered(4));
    await open("topic", { topic });
    await see("its history", region("desk"));
    await look("paused");
    await follow("its history", region("desk"));
    await button("Roll back", row("3 · replaced")).click();
    await confirm("Roll back");
    await receives(numbered(4));
  });
}
