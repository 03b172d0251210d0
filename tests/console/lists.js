// Long lists are searched and paged, and keep their state across refreshes.

import assert from "node:assert/strict";
import { button, field, open, page, region, see, step } from "./browser.js";
import { rest } from "./weir.js";

const isFocused = (locator) => locator.evaluate((element) => element === document.activeElement);

export async function searchLists(namespace) {
  const path = `/admin/v2/persistent/${namespace}/crowded`;
  const create = (n) => rest("PUT", `${path}/subscription/team-${n}`);

  await step("search and page subscriptions", async () => {
    await rest("PUT", path);
    await Promise.all(Array.from({ length: 27 }, (_, n) => create(n + 10)));
    await rest("PUT", `${path}/subscription/other`);
    await open("topic", { topic: `persistent://${namespace}/crowded` });
    await see("1–25 of 28");

    // While the refresh is held back, the list works without requests.
    const isList = (url) => url.pathname.endsWith("/subscriptions");
    let release;
    const gate = new Promise((resolve) => (release = resolve));
    await page.route(isList, (route) => gate.then(() => route.continue()));
    await page.keyboard.press("/");
    await page.keyboard.type("TEAM");
    await see("1–25 of 27 (28 in all)");
    await button("Next").press("Enter");
    await see("26–27 of 27");

    await create(37);
    release();
    await region("team-37").waitFor();
    await see("26–28 of 28 (29 in all)");
    assert.equal(await field("Search subscriptions").inputValue(), "TEAM");
    assert.ok(await isFocused(button("Next")));
    await page.unrouteAll({ behavior: "wait" });
  });
}
