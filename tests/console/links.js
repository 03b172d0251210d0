// Follows the links of every view, and checks that each opens a view without an error.

import assert from "node:assert/strict";
import { page, step } from "./browser.js";
import { setup } from "./weir.js";

/** Live views keep adding links to messages, so those that differ only in the message's id count as one. */
const identify = (address) => address.replace(/([?&]message=)[^&]*/, "$1");

/** Pulsar's own readers come and go, so their subscriptions may be gone when a link is followed. */
const isLasting = (address) => !address.includes("__system_reader");

/** Opens an address, and returns the errors and links of its view. It runs in the browser. */
async function visit(address) {
  history.replaceState(null, "", address);
  dispatchEvent(new Event("hashchange"));
  while (document.querySelector(".loading")) await new Promise(requestAnimationFrame);
  const main = document.querySelector("main");
  return {
    errors: [...main.querySelectorAll("[role=alert]")].map((alert) => alert.textContent),
    hasTitle: main.querySelector("h1") !== null,
    links: [...document.querySelectorAll('a[href^="#/"]')].map((link) => link.getAttribute("href")),
  };
}

/** Starts at the current view. It takes a minute, so it does nothing without `setup.followsLinks`. */
export async function followLinks() {
  if (!setup.followsLinks) return;
  const start = new URL(page.url()).hash;
  const found = new Map([[identify(start), { address: start, source: start }]]);
  // A map's iterator also yields the entries that are added meanwhile.
  for (const { address, source } of found.values()) {
    await step(`follow ${address} from ${source}`, async () => {
      const { links, ...view } = await page.evaluate(visit, address);
      assert.deepEqual(view, { errors: [], hasTitle: true });
      for (const link of links.filter(isLasting))
        if (!found.has(identify(link))) found.set(identify(link), { address: link, source: address });
    });
  }
  await step("the links lead beyond the menu", () => {
    const paths = new Set([...found.values()].map(({ address }) => address.split("?")[0]));
    for (const path of ["topic", "consumers", "binding/history", "extension", "messages/quarantine"])
      assert.ok(paths.has(`#/${path}`), path);
  });
}
