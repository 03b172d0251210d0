// The admin of one tenant, with authentication on.

import assert from "node:assert/strict";
import { button, field, finish, follow, look, open, page, row, see, signIn, step } from "./browser.js";
import { followLinks } from "./links.js";
import { searchLists } from "./lists.js";
import { filterTopic } from "./tasks.js";
import { rest, setup } from "./weir.js";

const FOREIGN = "persistent://public/default/secret";

await step(
  "a shared link survives signing in",
  async () => {
    await rest("PUT", "/admin/v2/tenants/acme", { adminRoles: ["alice"], allowedClusters: ["standalone"] });
    await rest("PUT", "/admin/v2/namespaces/acme/shop", {});
    await rest("PUT", "/weir/v1/bindings", {
      topic: FOREIGN,
      filters: [{ class: "weir.Tag", config: { expression: "a" } }],
    });
    await open("topics");
    await signIn("wrong");
    await page.getByRole("alert").waitFor();
    await look("sign-in");
    await signIn(setup.alice);
    await see("acme/shop has no topics");
    assert.deepEqual(await field("Namespace").locator("option").allTextContents(), ["acme/shop"]);
    assert.equal(await page.evaluate(() => localStorage.length + document.cookie.length), 0);
  },
  /status of 401.*session|status of 404.*sign-in/,
);

await filterTopic("acme/shop", "demo.Swap@acme");

await step("what belongs to others is left out or explained", async () => {
  await follow("Overview");
  await see("3 in total", page.getByRole("group", { name: "Accepted" }));
  await follow("Bindings");
  await row("acme/shop").waitFor();
  assert.equal(await row("").count(), 1);
  for (const name of ["hidden", "plans@acme"])
    await rest("PUT", `/weir/v1/tables/${name}?key=id`, Buffer.from("id,tier\n7,gold\n"));
  await follow("Tables");
  await see("id, tier", row("plans@acme"));
  assert.equal(await row("").count(), 1);
  await look("tables");
  await follow("Audit log");
  await see(/^alice/, row("binding.set"));
  assert.equal(await row("secret").count(), 0);
  await follow("RocketMQ groups");
  await see("Only superusers");
  await follow("Extensions");
  await follow("weir.Cel");
  await see("only a superuser can change it");
  await look("installed-class");
});

await searchLists("acme/shop");
await followLinks();

await step(
  "a link to another tenant's topic is refused",
  async () => {
    await open("messages", { topic: FOREIGN });
    await see("alice", page.getByRole("alert"));
  },
  /status of 403.*messages/,
);

await step(
  "sign out",
  async () => {
    await button("Sign out").click();
    await field("Token").waitFor();
    assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  },
  /status of 404.*sign-in/,
);

await finish();
