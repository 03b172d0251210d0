// The admin of one tenant and then a read-only role, with authentication on.

import assert from "node:assert/strict";
import {
  assertNoOffers,
  button,
  field,
  finish,
  follow,
  look,
  open,
  page,
  region,
  row,
  see,
  signIn,
  step,
} from "./browser.js";
import { useForms } from "./forms.js";
import { followLinks } from "./links.js";
import { searchLists } from "./lists.js";
import { filterTopic } from "./tasks.js";
import { rest, setup } from "./weir.js";

const FOREIGN = "persistent://public/default/secret";
const { tenant } = setup;
const namespace = `${tenant}/shop`;

await step(
  "a shared link survives signing in",
  async () => {
    await rest("PUT", `/admin/v2/tenants/${tenant}`, {
      adminRoles: ["alice"],
      allowedClusters: [setup.cluster],
    });
    await rest("PUT", `/admin/v2/namespaces/${namespace}`, {});
    await rest("PUT", "/weir/v1/bindings", {
      topic: FOREIGN,
      filters: [{ class: "weir.Tag", config: { expression: "a" } }],
    });
    await open("topics");
    await signIn("wrong");
    await page.getByRole("alert").waitFor();
    await look("sign-in");
    await signIn(setup.alice);
    await see(`${namespace} has no topics`);
    assert.deepEqual(await field("Namespace").locator("option").allTextContents(), [namespace]);
    assert.equal(await page.evaluate(() => localStorage.length + document.cookie.length), 0);
  },
  /status of 401.*session|status of 404.*sign-in/,
);

await filterTopic(namespace, `demo.Swap@${tenant}`);

await step(
  "what belongs to others is left out or explained",
  async () => {
    await follow("Overview");
    await see("3 in total", page.getByRole("group", { name: "Accepted" }));
    await follow("Bindings");
    await row(namespace).waitFor();
    assert.equal(await row("").count(), 1);
    for (const name of ["hidden", `plans@${tenant}`])
      await rest("PUT", `/weir/v1/tables/${name}?key=id`, Buffer.from("id,tier\n7,gold\n8,free\n"));
    await follow("Tables");
    await see("id, tier", row(`plans@${tenant}`));
    assert.equal(await row("").count(), 1);
    await look("tables");
    await follow(`plans@${tenant}`);
    await see("2 of 2 rows", region("First rows"));
    await field("Key").fill("8 ");
    await button("Look up").click();
    await see("free", region("The row with this key"));
    await look("rows");
    const wide = `id,description,customer_segment_name\n1,${"x".repeat(3000)},small_business_owner\n`;
    await rest("PUT", `/weir/v1/tables/wide@${tenant}?key=id`, Buffer.from(wide));
    await open("tables/rows", { table: `wide@${tenant}`, key: "1" });
    const { x, width, height } = await row("small_business_owner")
      .getByText("small_business_owner")
      .boundingBox();
    assert.ok(x + width < page.viewportSize().width && height < 30, "the last cell is whole, and in view");
    await follow("Audit log");
    await see(/^alice/, row("binding.set"));
    assert.equal(await row("secret").count(), 0);
    await follow("RocketMQ groups");
    await see("Only superusers");
    await follow("Extensions");
    await follow("weir.Cel");
    await see("only a superuser can change it");
    await look("installed-class");
  },
  /status of 404.*row\?key=8\+$/,
);

await useForms(namespace, `@${tenant}`);
await searchLists(namespace);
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

await step(
  "a read-only role sees the tenant's work, and is offered no change",
  async () => {
    await signIn(setup.viewer);
    await see("Your role is read-only");
    for (const [view, params, text] of [
      ["topic", { topic: `persistent://${namespace}/parcels` }, "key != 'pasted'"],
      ["binding/history", { required: `mail@${tenant}` }, "3 · rolled back"],
      ["extension", { class: `demo.Swap@${tenant}` }, "Versions"],
      ["extension", { class: `demo.Swap@${tenant}`, tab: "config" }, "Schema"],
      ["tables/rows", { table: "hidden" }, "cannot see rows"],
      ["listing", { namespace }, "This client gets"],
    ]) {
      await open(view, params);
      await see(text, page.getByRole("main"));
      await assertNoOffers(view);
    }
    // It signs in at the link to the other tenant's topic, which does not exist.
  },
  /status of 404.*secret/,
);

await finish();
