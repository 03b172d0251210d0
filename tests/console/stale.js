// Changes that meet a colleague's change or a lost response. The colleague, and every repeated request, use another gateway.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { button, confirm, dialog, field, open, page, region, row, see, step } from "./browser.js";
import { dropFile } from "./tasks.js";
import {
  bindCel,
  colleague,
  guestPath,
  numbered,
  publish,
  register,
  rest,
  setup,
  subscribe,
} from "./weir.js";

const status = page.getByRole("status");
const isChange = (url) => url.searchParams.has("expect");
const REFUSED = /status of 412.*expect=/;
const RETRIED = /ERR_FAILED.*expect=/;

/** Confirms a dialog twice. The first response is lost, and the second request reaches the other gateway. */
async function retry(label) {
  await dialog.waitFor();
  await dialog.getByRole("progressbar").waitFor({ state: "detached" });
  await page.route(isChange, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await button(label, dialog).click();
  await see("Cannot reach weir", dialog);
  const divert = async (route) => {
    const request = route.request();
    const { authorization, "idempotency-key": key } = request.headers();
    const url = request.url().replace(setup.admin, setup.otherAdmin);
    const response = await fetch(url, {
      method: request.method(),
      headers: { authorization, "idempotency-key": key },
    });
    await route.fulfill({ status: response.status, body: await response.text() });
  };
  await page.route(isChange, divert, { times: 1 });
  await confirm(label);
}

async function refuse(label, reason = "has changed in the meantime") {
  await button(label, dialog).click();
  await see(reason, dialog);
  await confirm("Cancel");
}

export async function meetOtherChanges(namespace) {
  const topic = `persistent://${namespace}/refunds`;
  const target = { topic, subscription: "audit" };
  let receives;

  await step(
    "a table's rollback discards no version that it has not shown",
    async () => {
      const put = (send, tier) =>
        send("PUT", "/weir/v1/tables/tiers?key=id", Buffer.from(`id,tier\n7,${tier}\n`));
      for (const tier of ["free", "basic"]) await put(rest, tier);
      await open("tables/rows", { table: "tiers" });
      await see("basic");
      for (const tier of ["wrong", "gold"]) await put(colleague, tier);
      await button("Roll back").click();
      await refuse("Roll back");
      assert.equal(JSON.parse(await rest("GET", "/weir/v1/tables/tiers/row?key=7")).tier, "gold");
    },
    REFUSED,
  );

  await step(
    "a binding's rollback returns the missed messages once, and says so later",
    async () => {
      await bindCel(target, "true");
      receives = await subscribe(topic, "audit", "--shared");
      await bindCel(target, "properties.n == '3'");
      await publish(topic, numbered(1, 2, 3));
      await receives(numbered(3));
      await open("binding/history", target);
      await button("Roll back", row("2 · replaced")).click();
      const request = page.waitForRequest((it) => isChange(new URL(it.url())));
      await retry("Roll back");
      await see(/^gets 2 messages back$/, region("Rolled back"));
      await receives(numbered(1, 2));
      // The same confirmation in another console has another key.
      const path = (await request).url().slice(setup.admin.length);
      await assert.rejects(colleague("POST", path), /has changed in the meantime/);
      await button("Show rewind").click();
      for (const text of ["were returned", /^returned at /]) await see(text, region("Rolled back"));
      assert.equal(await button("Rewind", region("Rolled back")).count(), 0);
      await publish(topic, numbered(4));
      await receives(numbered(4));
    },
    RETRIED,
  );

  await step("a recovery from the result of a rollback is offered once", async () => {
    await bindCel(target, "properties.n == '7'");
    await publish(topic, numbered(6, 7));
    await receives(numbered(7));
    await open("binding/history", target);
    await button("Roll back", row("4 · replaced")).click();
    await dialog.getByLabel("Return the messages").uncheck();
    await confirm("Roll back");
    await button("Rewind", region("Rolled back")).click();
    await confirm("Rewind");
    await receives(numbered(6));
    await see(/^gets 1 message back$/, region("Rolled back"));
    assert.equal(await button("Rewind", region("Rolled back")).count(), 0);
    await button("Show rewind").first().click();
    await see("were returned", region("Rolled back"));
  });

  await step(
    "a rewind and a resumption apply only to the state that was shown",
    async () => {
      const query = new URLSearchParams(target);
      await open("topic", { topic });
      await button("Rewind", region("audit")).click();
      await see("It was last rewound at", dialog);
      await field("Rewind to").selectOption("earliest");
      await colleague("POST", `/weir/v1/subscriptions/rewind?${query}&position=latest`);
      await refuse("Rewind");
      await colleague("POST", `/weir/v1/subscriptions/pause?${query}`);
      await button("Resume", region("audit")).click();
      for (const action of ["resume", "pause"])
        await colleague("POST", `/weir/v1/subscriptions/${action}?${query}`);
      await refuse("Resume");
      await colleague("POST", `/weir/v1/subscriptions/resume?${query}`);
    },
    REFUSED,
  );

  await step(
    "a drop counts its messages, and leaves later ones",
    async () => {
      await bindCel(target, "int(properties.n) > 0");
      await publish(topic, numbered("a", "b"));
      await open("messages/quarantine", target);
      await see("2 messages in all");
      await button("Drop all").click();
      await see("This affects 2 messages", dialog);
      await publish(topic, numbered("c", "d"));
      await see("4 messages in all");
      await confirm("Drop");
      await see("Dropped 2 messages", status);
      await see("2 messages in all");
      await button("Drop").first().click();
      await retry("Drop");
      await see("Dropped 1 message", status);
      await see("1 message in all");
    },
    RETRIED,
  );

  await step("a released message is marked and cannot be dropped, and dropped ones stay away", async () => {
    const query = new URLSearchParams(target);
    await colleague("POST", `/weir/v1/subscriptions/pause?${query}`);
    await button("Release").click();
    await confirm("Release");
    await see(/^released$/, row("weir.Cel"));
    assert.equal(await button("Drop").count(), 0);
    await assert.rejects(
      colleague("POST", `/weir/v1/quarantine/drop?${query}&all=true`),
      /cannot be dropped/,
    );
    await colleague("POST", `/weir/v1/bindings/rollback?${query}&recover=true`);
    await colleague("POST", `/weir/v1/subscriptions/resume?${query}`);
    await publish(topic, numbered(5));
    await receives(numbered("d", 5));
  });

  await step(
    "the choice of a lister shows a colleague's configuration before it replaces it",
    async () => {
      const choose = (send, property) =>
        send("PUT", "/weir/v1/listing/lister", {
          class: "demo.TenantLister",
          config: { role_property: property },
        });
      await register("tenant-lister");
      await choose(rest, "mine");
      await open("listing", { namespace });
      await page.getByText("Choose another lister").click();
      await choose(colleague, "theirs");
      await button("Use this lister").click();
      await see("has changed in the meantime", page.getByRole("alert"));
      await see("role_property: theirs", region("Lister in use"));
      await button("Use this lister").click();
      await see("Nothing could be compared", dialog);
      await confirm("Switch");
      await see("role_property: mine", region("Lister in use"));
      await rest("DELETE", "/weir/v1/listing/lister");
    },
    REFUSED,
  );

  await step(
    "an upload names the class that it would replace, and cannot be cancelled once it is sent",
    async () => {
      await colleague("POST", "/weir/v1/extensions", readFileSync(guestPath("even")));
      await open("extensions");
      await dropFile(readFileSync(guestPath("odd")));
      await button("Upload", dialog).click();
      await see(/demo\.Swap \(now version .*\) exists already/, dialog);
      await dialog.getByLabel("Upload it to that class anyway").check();
      const { promise: held, resolve: hold } = Promise.withResolvers();
      await page.route(isChange, hold, { times: 1 });
      await button("Upload", dialog).click();
      const route = await held;
      for (const key of ["Escape", "Escape"]) await page.keyboard.press(key);
      for (const label of ["Cancel", "Close"]) assert.ok(await button(label, dialog).isDisabled(), label);
      await route.continue();
      await see("demo.Swap uploaded", status);
    },
    REFUSED,
  );
}
