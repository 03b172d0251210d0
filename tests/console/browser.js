// A browser on the console. Any script error, CSP violation, foreign request or unexpected HTTP error fails a step.
//
// With WEIR_TESTS_SCREENSHOTS=DIRECTORY, each `look` saves a wide, light picture and a narrow, dark one.

import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { launchBrowser } from "./tools.js";
import { setup } from "./weir.js";

const TIMEOUT_MS = 60_000;
const LATE_RESPONSE_MS = 3000;
const WIDE = { width: 1280, height: 800 };
const NARROW = { width: 390, height: 800 };

const browser = await launchBrowser();
export const page = await browser.newPage({ viewport: WIDE, reducedMotion: "reduce" });
page.setDefaultTimeout(TIMEOUT_MS);

const problems = [];
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => {
  if (message.type() === "error") problems.push(`${message.text()} ${message.location().url}`);
});
/** The responses to the requests of the current step. */
const responses = [];
page.on("request", (request) => {
  responses.push(request.response().catch(() => null));
  if (![setup.admin, setup.issuer].includes(new URL(request.url()).origin))
    problems.push(`request to ${request.url()}`);
});
await page.addInitScript(() =>
  addEventListener("securitypolicyviolation", (event) => console.error(`CSP: ${event.violatedDirective}`)),
);

/** Runs part of a scenario. `provoked` matches the failed requests that it causes on purpose. */
export async function step(name, body, provoked) {
  console.log(name);
  const timeout = new Promise((_, reject) =>
    setTimeout(reject, 3 * TIMEOUT_MS, new Error("the step timed out")),
  );
  try {
    await Promise.race([body(), timeout]);
    // A late failure must not count for the next step. A request that a reload has cut off may never end.
    await Promise.race([Promise.all(responses.splice(0)), sleep(LATE_RESPONSE_MS)]);
    const unexpected = problems.splice(0).filter((problem) => !provoked?.test(problem));
    assert.equal(unexpected.length, 0, unexpected.join("\n"));
  } catch (error) {
    // The summary of `tests/steps` repeats the lines that start with this word.
    const place = error.stack.match(/console\/(?!browser)\w+\.js:\d+/);
    console.error(`FAILED ${name}, at ${place}\nFAILED ${error.message.replace(/\s+/g, " ")}`);
    console.error(error, problems, page.url(), await page.locator("body").innerText());
    await finish(1);
  }
}

export async function finish(status = 0) {
  await browser.close();
  process.exit(status);
}

export const dialog = page.getByRole("dialog");
export const region = (name) => page.getByRole("region", { name, exact: true });
export const row = (hasText) => page.locator("tbody tr", { hasText });
export const button = (name, within = page) => within.getByRole("button", { name, exact: true });
export const field = (label, within = page) => within.getByLabel(label, { exact: true });
export const follow = (name, within = page) => within.getByRole("link", { name, exact: true }).click();
export const see = (text, within = page) =>
  within.getByText(text).filter({ visible: true }).first().waitFor();
export const open = (view, params) => page.goto(`${setup.admin}/#/${view}?${new URLSearchParams(params)}`);

/** Waits for the dialog's preview, which would fail if the change overtook it. */
export async function confirm(label) {
  await dialog.waitFor();
  await dialog.getByRole("progressbar").waitFor({ state: "detached" });
  await button(label, dialog).click();
  await dialog.waitFor({ state: "detached" });
}

export async function signIn(token) {
  await field("Token").fill(token);
  await page.keyboard.press("Enter");
}

/** Checks that the view has no button that changes something. */
export async function assertNoOffers(view) {
  const offers = await page.locator("main :is(button, a.button, .drop-zone)").allTextContents();
  const reads = /^(Show(?! rewind).*|List topics|Look up a history|Consumers|Quarantine)$/;
  assert.deepEqual(
    offers.filter((label) => !reads.test(label)),
    [],
    view,
  );
}

/** Checks that the view contains no injected markup, and fits both a narrow and a wide screen. */
export async function look(name) {
  await page.waitForFunction(() => !document.querySelector(".loading"));
  assert.equal(await page.locator("#injected").count(), 0, name);
  for (const [size, colorScheme] of [
    [NARROW, "dark"],
    [WIDE, "light"],
  ]) {
    await page.setViewportSize(size);
    if (process.env.WEIR_TESTS_SCREENSHOTS) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({
        path: join(process.env.WEIR_TESTS_SCREENSHOTS, `${name}-${size.width}.png`),
        fullPage: true,
      });
    }
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), size.width, name);
  }
}
