// The tools that `install` provides.

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join, resolve } from "node:path";

export const target = resolve(process.env.CARGO_TARGET_DIR ?? "target");
export const require = createRequire(join(target, "tools/console/package.json"));

export function launchBrowser() {
  // The headless shell takes half the CPU time of the whole browser.
  const executablePath = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"]
    .flatMap((name) => process.env.PATH.split(delimiter).map((directory) => join(directory, name)))
    .find(existsSync);
  if (!executablePath) throw new Error("Chromium is not on PATH; run `make browser`");
  // The browser's own services must not reach the network.
  const args = [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ];
  return require("playwright-core").chromium.launch({ executablePath, args });
}
