// What the dialogs of a class say, and what their confirmations do. It is the same in every mode.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { crc32 } from "node:zlib";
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
import { guestPath, rest, subscribe } from "./weir.js";

const CLASS = "demo.LateFlights";
const PATH = `/weir/v1/extensions/${CLASS}`;
const status = page.getByRole("status");
const first = readFileSync(guestPath("late-flights"));
/** The same filter with a custom section. */
const second = Buffer.concat([first, Buffer.from([0, 2, 1, 120])]);

const minutes = async () => JSON.parse(await rest("GET", `${PATH}/config`)).minutes;
const bind = (config) =>
  rest("PUT", "/weir/v1/bindings", { topic: "flights", filters: [{ class: CLASS, config }] });
const addCandidate = (config) =>
  rest("PUT", `${PATH}?shadow=true`, first, { "X-Weir-Config": JSON.stringify(config) });

/** The class must be registered. */
export async function changeClass() {
  await step("the active file with another configuration is a change", async () => {
    await open("extension", { class: CLASS });
    await page.locator("input[type=file]").setInputFiles(guestPath("late-flights"));
    await dialog.getByText("More options").click();
    await field("Configuration (JSON)").fill('{"minutes": 5}');
    await confirm("Upload");
    await see("already has this version, but its configuration has changed", status);
  });

  await step("a configuration keeps its input across tabs, and is rolled back by itself", async () => {
    await follow("Configuration");
    await field("minutes").fill("half typed");
    await follow("Logs");
    await follow("Configuration");
    assert.equal(await field("minutes").inputValue(), "half typed");
    await field("minutes").fill("6");
    await button("Save configuration").click();
    await confirm("Save");
    await see('"minutes": 5', region("Previous configurations"));
    await rest("PUT", `${PATH}/config`, { minutes: 8 });
    await see('"minutes": 6', region("Previous configurations"));
    await button("Restore").first().click();
    await see('"minutes": 5', dialog);
    await confirm("Roll back");
    await region("Rolled back").waitFor();
    assert.equal(await minutes(), 5);
    assert.equal(await field("minutes").inputValue(), "5");
  });

  await step("a rollback names the version and the configuration, and offers its rewind again", async () => {
    await subscribe("flights", "s");
    await bind();
    await rest("PUT", `${PATH}?force=true`, second);
    await rest("PUT", `${PATH}/config`, { minutes: 7 });
    const [{ version, sha256, since: activated }] = JSON.parse(await rest("GET", PATH)).kept;
    await follow("Status");
    await see(crc32(first).toString(16).padStart(8, "0"), row("previous"));
    await see(/^on trial: 0 of [\d,]+$/);
    const since = await page.evaluate((at) => new Date(at).toLocaleTimeString("en-GB"), activated);
    await see(since, row("previous").locator('[data-label="Since"]'));
    await see("Active until", row("previous"));
    await button("Roll back").click();
    await see(`${version}+${sha256.slice(0, 8)} replaces`, dialog);
    await see('"minutes": 5', dialog);
    await look("rollback");
    await confirm("Roll back");
    await see("and the previous configuration", status);
    assert.equal(await minutes(), 5);
    assert.match(JSON.parse(await rest("GET", "/weir/v1/audit")).at(-1).detail, /previous configuration/);
    await page.reload();
    await button("Show rewind").click();
    await region("Rolled back").waitFor();
    assert.equal(JSON.parse(await rest("GET", PATH)).sha256, sha256);
  });

  await step(
    "a confirmation applies only to the candidate that it has shown",
    async () => {
      await addCandidate({ minutes: 10 });
      await follow("Candidate");
      for (const [label, shown] of [
        ["Promote", 10],
        ["Discard", 11],
      ]) {
        await see(`minutes: ${shown}`, region("Candidate"));
        await button(label).click();
        await dialog.waitFor();
        await addCandidate({ minutes: shown + 1 });
        await button(label, dialog).click();
        await see("has changed in the meantime", dialog);
        await confirm("Cancel");
      }
      assert.equal(await minutes(), 5);
      await see("minutes: 12", region("Candidate"));
      await button("Promote").click();
      await see('"minutes": 12', dialog);
      await confirm("Promote");
      assert.equal(await minutes(), 12);
    },
    /status of 412.*expect=|status of 404.*diff$/,
  );

  await step(
    "a configuration replaces only one that the user has seen",
    async () => {
      await follow("Configuration");
      for (const [opener, label, meanwhile] of [
        ["Save configuration", "Save", 20],
        ["Reset", "Reset", 21],
      ]) {
        await button(opener).click();
        await see(`"minutes": ${await minutes()}`, dialog);
        await rest("PUT", `${PATH}/config`, { minutes: meanwhile });
        await button(label, dialog).click();
        await see("has changed in the meantime", dialog);
        await confirm("Cancel");
        assert.equal(await minutes(), meanwhile);
      }
      await button("Save configuration").click();
      await see("was changed after you opened the form", dialog);
      await confirm("Replace it with mine");
      assert.equal(await minutes(), 12);
      await follow("Status");
    },
    /status of 412.*expect=/,
  );

  await step("a configuration without an effect names what overrides it", async () => {
    await bind({ minutes: 99 });
    await follow("Configuration");
    await see("minutes: 99");
    await field("minutes").fill("13");
    await button("Save configuration").click();
    await see("minutes: 99", dialog);
    await confirm("Save");
    await see(/overridden by the binding of .*flights/, status);
  });

  await step(
    "a removal names its obstacle, and the configuration that goes with it",
    async () => {
      await follow("Status");
      await button("Remove").click();
      await see(/is in use as a filter.* references to it$/, dialog);
      await see(`the configuration of ${CLASS} is removed with it`, dialog);
      await dialog.getByLabel("Do it anyway").check();
      await confirm("Remove");
      await rest("DELETE", "/weir/v1/bindings?topic=flights");
      await rest("PUT", PATH, first);
    },
    /status of 404.*LateFlights$/,
  );
}
