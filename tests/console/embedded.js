// An operator with the admin token, on the embedded broker.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import {
  button,
  confirm,
  dialog,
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
import { dropFile, dropFromQuarantine, filterTopic } from "./tasks.js";
import { changeClass } from "./classes.js";
import { resolveConflicts } from "./conflicts.js";
import { useForms } from "./forms.js";
import { followLinks } from "./links.js";
import { recover } from "./recovery.js";
import { hideField } from "./required.js";
import { undoMistake } from "./undo.js";
import {
  MARKUP,
  bindCel,
  guestPath,
  numbered,
  publish,
  register,
  rest,
  rocketmq,
  setup,
  subscribe,
} from "./weir.js";

const crcOf = (guest) =>
  crc32(readFileSync(guestPath(guest)))
    .toString(16)
    .padStart(8, "0");
const fact = (label) => region("Details").locator(`[data-key="${label}"] dd`);

await step("read-only until the admin token is entered", async () => {
  await open("");
  await see("Nothing needs attention");
  await see("This console is read-only");
  await look("empty");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.locator("main:focus").waitFor();
  await follow("Audit log");
  await see("Sign in to read the audit log");
  await page.goBack();
  await follow("Bind a filter");
  await see("The admin token is required");
  await button("Sign in").click();
  await signIn(setup.token);
  await see("New binding");
});

const { topic, receives } = await filterTopic("public/default", "demo.Swap");

await step(
  "compare a candidate, promote it and roll back",
  async () => {
    await open("extension", { class: "demo.Swap", tab: "candidate" });
    await page.locator("input[type=file]").setInputFiles(guestPath("odd"));
    await confirm("Upload");
    await see("No differences so far");
    // A candidate skips messages while it is starting or short of CPU time.
    while (!(await row("reject").count())) {
      await publish(topic, numbered(11, 12));
      await receives(numbered(12));
    }
    await see("100%", page.getByRole("group", { name: "Different verdict" }));
    await look("candidate");
    await row("reject").first().getByRole("button", { name: "Show" }).click();
    await see(/#1[12];/, dialog);
    await page.keyboard.press("Escape");
    await button("Promote").click();
    await confirm("Promote");
    await publish(topic, numbered(14, 15));
    await receives(numbered(15));
    await see(/^2 of/, region("Trial"));
    await see(/^active$/, region("Versions"));
    await see(crcOf("odd"), fact("CRC"));
    await see(/^[\d.]+ [KM]iB in \d+ instances?$/, fact("Memory in use"));
    await see("64 MiB for each instance", fact("Memory limit"));
    await look("extension");
    await button("Roll back").click();
    await confirm("Roll back");
    await row("rolled back").waitFor();
    await see("gets 1 message back", region("Rolled back"));
    await receives(numbered(14));
    await publish(topic, numbered(17, 18));
    await receives(numbered(18));
  },
  // A refresh can ask for the comparison just after the promotion.
  /status of 404.*diff$/,
);

await step("attention, logs, drop and release", async () => {
  writeFileSync(join(setup.plugins, "broken.wasm"), "not a component");
  const billing = await dropFromQuarantine("persistent://public/default/invoices");
  await open("extension", { class: "demo.Misbehaving", tab: "logs" });
  await see(MARKUP);
  await look("logs");
  await open("binding", { topic: "invoices", subscription: "billing" });
  await field("expression").fill("true");
  await button("Save binding").click();
  await see(/demo\.Misbehaving/, dialog);
  await page.goBack();
  await follow("Show bindings");
  await follow("public/default/invoices");
  await button("Delete binding").click();
  await confirm("Delete");
  await open("");
  for (const text of ["broken.wasm", "Rolled back", "Quarantine"]) await see(text, region("Needs attention"));
  await look("overview");
  await follow("public/default/invoices · billing");
  await button("Release all").click();
  await confirm("Release");
  await billing([{ payload: "second" }]);
  await see("The quarantine is empty");
});

await step("a refresh keeps focus, selection and input", async () => {
  await open("topic", { topic });
  await page.getByRole("searchbox").fill("audit");
  const edit = page.getByRole("link", { name: "Edit binding" });
  await edit.focus();
  await edit.selectText();
  const evaluated = page.locator(".chain strong").first();
  const before = Number(await evaluated.textContent());
  await publish(topic, numbered(20));
  await evaluated.filter({ hasText: String(before + 1) }).waitFor();
  assert.deepEqual(await page.evaluate(() => [document.activeElement.textContent, String(getSelection())]), [
    "Edit binding",
    "Edit binding",
  ]);
  assert.equal(await page.getByRole("searchbox").inputValue(), "audit");
});

await step(
  "a form keeps 64-bit integers, and refused input",
  async () => {
    await follow("Extensions");
    await page.locator("input[type=file]").setInputFiles(guestPath("late-flights"));
    await dialog.getByText("More options").click();
    await field("Configuration (JSON)").fill('{"minutes": -9223372036854775807}');
    await confirm("Upload");
    await follow("Configuration");
    assert.equal(await field("minutes").inputValue(), "-9223372036854775807");
    await field("minutes").fill("soon");
    await button("Save configuration").click();
    await see("minutes must be a number");
    await field("minutes").fill("1.5");
    await button("Save configuration").click();
    await see("/minutes", page.getByRole("alert"));
    assert.equal(await field("minutes").inputValue(), "1.5");
    await field("minutes").fill("9007199254740993");
    await button("Edit as JSON").click();
    await button("Save configuration").click();
    await confirm("Save");
    assert.equal(
      await rest("GET", "/weir/v1/extensions/demo.LateFlights/config"),
      '{"minutes":9007199254740993}',
    );
    assert.equal(await field("minutes").inputValue(), "9007199254740993");
  },
  /status of 422.*manifest\/diff/,
);

await changeClass();

await step(
  "a refused upload says why",
  async () => {
    await follow("Extensions");
    await see(crcOf("late-flights"), row("demo.LateFlights"));
    await see("lister in use", row("weir.PropertyEquality"));
    await look("extensions");
    await dropFile(Buffer.from("one"), Buffer.from("two"));
    await see("Drop one file at a time", dialog);
    await confirm("Close");
    await dropFile(Buffer.from("not a component"));
    await button("Upload").click();
    await see(/component/, dialog.getByRole("alert"));
    await confirm("Cancel");
    await dropFile(readFileSync(guestPath("tenant-lister")));
    await field("Mode").selectOption("shadow");
    await button("Upload").click();
    await see("a lister cannot have a candidate", dialog);
    await confirm("Cancel");
  },
  /status of 4.*extensions\?/,
);

await step("page and search topics", async () => {
  for (let n = 10; n < 40; n++)
    await rest("PUT", `/admin/v2/persistent/public/default/sensor-${n}`, {
      team: n < 13 ? "red" : "blue",
      owner: n % 2 ? "bob" : "eve",
    });
  await follow("Topics");
  await see("1–25 of 33");
  await look("topics");
  await button("Next").click();
  await row("sensor-39").waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("SOR-2");
  await page.waitForURL(/search=SOR-2/);
  await page.reload();
  await row("sensor-20").waitFor();
  assert.equal(await row("").count(), 10);
});

await step("configure a lister, and list as a client", async () => {
  await open("listing", { properties: "team=red", pattern: "persistent://public/default/sensor-.*" });
  await see("This client gets 30 topics");
  await see("Pulsar-Java");
  await register("tenant-lister");
  await open("extension", { class: "demo.TenantLister" });
  await see("not in use", region("Details"));
  assert.equal(await page.getByRole("link", { name: "Candidate" }).count(), 0);
  await follow("Listing");
  await page.getByText("Choose another lister").click();
  await field("Lister class").selectOption("demo.TenantLister");
  await button("Use this lister").click();
  await see("This client gets 33 topics");
  await see("Simulated clients keep their 33 topics, and gain 0 (1 listing compared)", dialog);
  await look("lister");
  await confirm("Switch");
  await see("Instead of weir.PropertyEquality", region("Lister in use"));
  await open("extension", { class: "demo.TenantLister", tab: "config" });
  await field("role_property").fill("owner");
  await button("Add to rules").click();
  await field("property").fill("team");
  await field("required").selectOption({ label: "false" });
  await look("configuration");
  await button("Save configuration").click();
  await confirm("Save");
  assert.deepEqual(JSON.parse(await rest("GET", "/weir/v1/extensions/demo.TenantLister/config")), {
    role_property: "owner",
    rules: [{ property: "team", required: false }],
  });
  await button("Reset").click();
  await see(/clients .* topic/, dialog);
  await button("Cancel", dialog).click();
  await follow("Listing");
  await field("Role").fill("eve");
  await field("Properties").fill("team=red");
  await button("List topics").click();
  await see("This client gets 2 topics");
  await row("sensor-12").waitFor();
  await look("listing");
  await field("Client version").fill("Pulsar-Java-v4.1.1");
  await button("List topics").click();
  await see("sends no properties with a listing");
  await see("This client gets 15 topics");
  await field("Pattern").fill("sensor.*");
  await button("List topics").click();
  await see("public/default/sensor.*");
  await follow("demo.TenantLister");
  await see("lister in use", region("Details"));
  await follow("Extensions");
  await see("demo.TenantLister", row("lister in use"));
  assert.equal(await row("lister in use").count(), 1);
});

await step(
  "the lister's own configuration is shown, and the default returns",
  async () => {
    await rest("PUT", "/weir/v1/listing/lister", {
      class: "demo.TenantLister",
      config: { role_property: "team" },
    });
    await open("extension", { class: "demo.TenantLister", tab: "config" });
    await see("the lister in use");
    await button("Roll back").click();
    await see("the lister in use", dialog);
    await confirm("Roll back");
    await see("The last change has been undone");
    assert.equal(await page.getByText(/rewind/i).count(), 0);
    await follow("Listing");
    await see("role_property: team", region("Lister in use"));
    await button("Return to the default").click();
    await dialog.waitFor();
    await rest("PUT", "/weir/v1/listing/lister", { class: "demo.TenantLister" });
    await button("Switch", dialog).click();
    await see("has changed in the meantime", dialog);
    await confirm("Cancel");
    assert.equal(await region("Lister in use").getByText("Its own configuration").count(), 0);
    await rest("DELETE", "/weir/v1/extensions/demo.TenantLister?force=true");
    await page.reload();
    await page.getByText("Choose another lister").click();
    assert.equal(await field("Lister class").inputValue(), "weir.PropertyEquality");
    await button("Return to the default").click();
    await confirm("Switch");
    await see("From the configuration file", region("Lister in use"));
    await see("Topics are listed by", page.getByRole("status"));
    await button("Sign out").click();
    await signIn(setup.token);
    await region("Lister in use").waitFor();
    assert.equal(await page.getByRole("status").innerText(), "");
    await rest("GET", "/admin/v2/namespaces/public/default/topics?properties=taem=red");
    await open("");
    await see("This server", region("Needs attention").locator("li", { hasText: "taem" }));
  },
  // Listings fail while the lister is missing.
  /status of 412.*expect=|status of 500.*listing\/preview/,
);

await undoMistake("public/default");
await hideField("public/default");
await useForms("public/default");
await resolveConflicts();
await recover();

await step("a backtrace in the log has a line for each frame", async () => {
  await rest("PUT", "/weir/v1/bindings", { topic: "panics", filters: ["demo.Misbehaving"] });
  await subscribe("panics", "s");
  await publish(
    "panics",
    ["panic", "recurse"].map((action) => ({ payload: "", properties: { do: action } })),
  );
  await open("extension", { class: "demo.Misbehaving", tab: "logs" });
  const text = (hasText) => row(hasText).locator("code").first().innerText();
  assert.match(await text("told to panic; backtrace"), /\ntold to panic; backtrace: /);
  assert.match(await text("recurse"), /backtrace: .*recurse.*\n {2}<- /);
  await look("backtrace");
});

await step("bind a RocketMQ group", async () => {
  await follow("RocketMQ groups");
  await follow("bind a filter");
  await field("Name").fill("Orders@billing");
  await field("Class").selectOption("demo.Swap");
  await button("Save binding").click();
  await see("no recent messages to try it on", dialog);
  await see("applies to every consumer of the group", dialog);
  await confirm("Save");
  await look("bindings");
  const producer = rocketmq("produce", "Orders", "one");
  producer.input.end([1, 2, 3, 5].map((n) => `tag\tbody-${n}\tn=${n}\n`).join(""));
  await producer.line();
  const source = join(setup.plugins, "../Legacy.java");
  writeFileSync(source, "package shop; public class Legacy {}");
  const consumer = rocketmq(
    "consume",
    "Orders",
    "billing",
    "CLASS",
    "shop.Legacy",
    `source=${source}`,
    "quick",
  );
  assert.match((await consumer.line()) + (await consumer.line()), /body-2/);
  await follow("RocketMQ groups");
  await see("25% pass", region("Orders@billing"));
  await page.getByRole("searchbox").fill("demo.swap");
  await see("1–1 of 1");
  await page.getByRole("searchbox").fill("");
  await look("groups");
});

await step("open the class that a group has uploaded", async () => {
  const source = join(setup.plugins, "../odd.base64");
  writeFileSync(source, readFileSync(guestPath("odd"), "base64"));
  const consumer = rocketmq("consume", "Orders", "audit", "CLASS", "demo.Swap", `source=${source}`, "quick");
  // After "ready", the consumer's threads print the messages in any order.
  let lines = "";
  for (let count = 0; count < 4; count++) lines += await consumer.line();
  assert.deepEqual(lines.match(/body-\d/g).sort(), ["body-1", "body-3", "body-5"]);
  await follow("demo.Swap", region("Orders@audit"));
  await see(crcOf("odd"), fact("CRC"));
  await follow("Show group");
  await region("Orders@audit").waitFor();
  await open("audit", { target: "Orders@audit" });
  await see("demo.Swap", row("extension.register"));
  await page.goBack();
});

await step("a group's card shows its consumer's own condition", async () => {
  const source = join(setup.plugins, "../condition.txt");
  writeFileSync(source, "sql92:n > 4");
  rocketmq("consume", "Orders", "large", "CLASS", "my.Large", `source=${source}`, "quick");
  await follow("RocketMQ groups");
  await see("n > 4", region("Orders@large"));
  await page.goBack();
});

await step("a group's card shows why its consumer is refused", async () => {
  const source = join(setup.plugins, "../Legacy.java");
  rocketmq("consume", "Orders", "refused", "CLASS", "shop.Legacy", `source=${source}`, "quick");
  await follow("RocketMQ groups");
  await see("a consumer was refused", region("Orders@refused"));
  await page.goBack();
});

await step("a group's card and the removal of its class name the binding that would take over", async () => {
  await bindCel({ group: "Orders@audit" }, "true");
  await see("takes the place of the group's binding (weir.Cel)", region("Orders@audit"));
  await follow("demo.Swap", region("Orders@audit"));
  await button("Remove").click();
  await see("the group's binding (weir.Cel) takes the place of demo.Swap", dialog);
  await confirm("Cancel");
  await bindCel({ group: "Orders@idle", "all-consumers": true }, "true");
  await follow("RocketMQ groups");
  await see("applies to every consumer of the group", region("Orders@idle"));
});

await step("a group is paused and resumed, and stays listed without filters", async () => {
  const idle = region("Orders@idle");
  await button("Pause", idle).click();
  await confirm("Pause");
  await rest("DELETE", "/weir/v1/bindings?group=Orders@idle");
  for (const text of ["No class filter", "paused by (admin token)", /^Since /]) await see(text, idle);
  await button("Resume", idle).click();
  await confirm("Resume");
  await idle.waitFor({ state: "detached" });
});

await followLinks();

await step("theme and menu", async () => {
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await button("Switch theme").click();
  await page.reload();
  assert.notEqual(await background(), light);
  await page.setViewportSize({ width: 390, height: 800 });
  await button("Menu").click();
  await follow("Extensions");
  await row("demo.LateFlights").waitFor();
});

await step(
  "recover from a lost connection",
  async () => {
    await page.context().setOffline(true);
    await see("Cannot reach weir");
    await page.context().setOffline(false);
    await page.getByRole("alert").waitFor({ state: "detached" });
    await page.context().setOffline(true);
    await open("listing");
    await see("Cannot show this page");
    await page.context().setOffline(false);
    await region("Lister in use").waitFor();
  },
  /ERR_INTERNET_DISCONNECTED/,
);

await step(
  "a token that weir no longer accepts ends the session",
  async () => {
    await open("bindings");
    await page.evaluate(() => sessionStorage.setItem("weir.token", "the-token-of-an-earlier-start"));
    await see("weir no longer accepts your credentials");
    await signIn(setup.token);
    await button("Menu").waitFor();
  },
  /status of 401/,
);

await finish();
