// Makes the README's picture from `weir demo`: node tests/console/screenshot.js WEIR PNG

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { launchBrowser } from "./tools.js";

const MIN_MESSAGES = 1000;

const [weir, path] = process.argv.slice(2);
const browser = await launchBrowser();
const demo = spawn(weir, ["demo", "--free-ports", "-o", "json"], { stdio: ["ignore", "pipe", "inherit"] });
try {
  const { value: line } = await createInterface(demo.stdout)[Symbol.asyncIterator]().next();
  if (!line) throw new Error("weir demo did not start");
  const address = JSON.parse(line).console;
  const bindings = await (await fetch(new URL("weir/v1/bindings", address))).json();
  const [{ topic }] = bindings
    .filter((binding) => binding.topic)
    .sort((a, b) => b.filters.length - a.filters.length);
  const page = await browser.newPage({ viewport: { width: 1280, height: 924 } });
  await page.goto(new URL(`#/topic?${new URLSearchParams({ topic })}`, address).href);
  await page.waitForFunction(
    (least) => document.querySelector(".chain strong")?.textContent.replaceAll(",", "") >= least,
    MIN_MESSAGES,
    { timeout: 180_000, polling: 500 },
  );
  await page.screenshot({ path });
} finally {
  demo.kill();
  await browser.close();
}
