// A superuser and a read-only role, who sign in through an OpenID issuer.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import {
  assertNoOffers,
  button,
  confirm,
  field,
  finish,
  follow,
  look,
  open,
  page,
  region,
  row,
  see,
  step as anyStep,
} from "./browser.js";
import { followLinks } from "./links.js";
import { exchanges, expired } from "./provider.js";
import { bindCel, expressionOf, guestPath, publish, register, rest, setup, subscribe } from "./weir.js";

const target = { topic: "persistent://public/default/orders", subscription: "billing" };
/** The console asks for the session before it has a token. */
const NO_TOKEN = /status of 401.*session/;
const step = (name, body, provoked = NO_TOKEN) =>
  anyStep(name, body, new RegExp(`${NO_TOKEN.source}|${provoked.source}`));

const issuerButton = page.getByRole("button", { name: "Sign in with 127.0.0.1" });
const seeRole = (role) => see(new RegExp(`^${role}$`), page.locator("aside footer"));

async function logIn(user) {
  await issuerButton.click();
  await field("User").fill(user);
  await button("Log in").click();
}

await step("sign-in needs a secure context", async () => {
  await rest("PUT", "/admin/v2/persistent/public/default/orders");
  await bindCel(target, "key != 'a'");
  await open("binding", target);
  await issuerButton.waitFor();
  await look("issuer");
  // Browsers hide it from pages that come from another host without TLS.
  await page.evaluate(() => delete Crypto.prototype.subtle);
  await issuerButton.click();
  await see("needs a secure connection");
  await page.reload();
});

await step("the issuer's refusal is shown", async () => {
  await issuerButton.click();
  await button("Deny").click();
  await see("The issuer refused the sign-in: the user declined");
});

await step("an answer with another state is not used", async () => {
  await issuerButton.click();
  await field("User").waitFor();
  await page.goto(`${setup.admin}/?code=stray&state=other`);
  await see("does not belong to a sign-in from this tab");
  assert.equal(new URL(page.url()).search, "");
  assert.deepEqual(exchanges, { granted: 0, refused: 0 });
});

await step(
  "a code with another verifier is refused",
  async () => {
    const alter = (route) =>
      route.continue({ postData: { ...route.request().postDataJSON(), "code-verifier": "x".repeat(43) } });
    await issuerButton.click();
    await field("User").fill("admin@example.com");
    await page.route("**/weir/v1/sign-in", alter, { times: 1 });
    await button("Log in").click();
    await see(/invalid.grant|grant request is invalid/);
    assert.deepEqual(exchanges, { granted: 0, refused: 1 });
  },
  /status of 4.*sign-in/,
);

await step("a shared link survives signing in", async () => {
  await open("binding", target);
  const link = page.url();
  await logIn("admin@example.com");
  await seeRole("admin");
  await see("Edit binding");
  assert.equal(page.url(), link);
  assert.equal(exchanges.granted, 1);
});

await step(
  "an expired token is renewed, and the input is kept",
  async () => {
    await field("expression").fill("key != 'b'");
    const token = await page.evaluate(() => sessionStorage.getItem("weir.token"));
    await page.evaluate((old) => sessionStorage.setItem("weir.token", old), expired(token));
    await see("This is your unsaved input");
    assert.equal(exchanges.granted, 2);
    assert.equal(await field("expression").inputValue(), "key != 'b'");
    await button("Save binding").click();
    await confirm("Save");
    assert.equal(await expressionOf(target), "key != 'b'");
  },
  /status of 401.*overview/,
);

await step("after signing out, the issuer asks who signs in", async () => {
  await button("Sign out").click();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  await logIn("auditor@example.com");
  await seeRole("auditor");
});

await step("a read-only role sees everything but messages, and is offered no change", async () => {
  const failing = { topic: "persistent://public/default/invoices", subscription: "billing" };
  await register("misbehaving");
  await register("even");
  await rest("PUT", "/weir/v1/extensions/demo.Swap?shadow=true", readFileSync(guestPath("odd")));
  await register("tenant-lister");
  await rest("PUT", "/weir/v1/extensions/demo.TenantLister/config", { role_property: "owner" });
  await rest("PUT", "/weir/v1/bindings", { ...failing, filters: ["demo.Misbehaving"] });
  for (const { topic, subscription } of [target, failing]) await subscribe(topic, subscription);
  await publish(failing.topic, [{ payload: "secret", properties: { do: "error" } }]);
  for (const [view, params, text] of [
    ["messages/quarantine", failing, "told to return an error"],
    ["", {}, "public/default/invoices · billing"],
    ["topics", {}, "orders"],
    ["topic", { topic: target.topic }, "key != 'b'"],
    ["consumers", target, "Pulsar-CPP"],
    ["groups", {}, "No RocketMQ groups yet"],
    ["messages/why", { ...failing, message: "0:0:-1" }, "Quarantined messages"],
    ["extensions", {}, "demo.Swap"],
    ["extension", { class: "demo.Swap" }, "Versions"],
    ["extension", { class: "demo.Swap", tab: "candidate" }, "cannot see the comparison"],
    ["extension", { class: "demo.Swap", tab: "logs" }, "cannot see logs"],
    ["extension", { class: "demo.TenantLister", tab: "config" }, '"role_property": "owner"'],
    ["bindings", {}, "key != 'b'"],
    ["binding", target, "On failure: withhold"],
    ["binding/history", target, "key != 'a'"],
    ["listing", {}, "This client gets"],
    ["audit", {}, "binding.set"],
  ]) {
    await open(view, params);
    await see(text, page.getByRole("main"));
    await assertNoOffers(view);
  }
  await follow("Topics");
  await follow("orders");
  await follow("Show binding", region("billing"));
  await see("Your role is read-only");
  await look("read-only");
  await follow("History");
  await see(/^admin/, row("2 · replaced"));
});

await followLinks();
await finish();
