// What the binding editor says after a lost response, and when a deletion meets another change.

import assert from "node:assert/strict";
import { button, confirm, dialog, field, open, page, region, see, step } from "./browser.js";
import { bindCel, expressionOf, rest } from "./weir.js";

const target = { topic: "persistent://public/default/refunds" };

/** Confirms a dialog twice. weir gets the first request, but its response is lost. */
async function retry(label) {
  const lose = async (route) => {
    await route.fetch();
    await route.abort();
  };
  await dialog.waitFor();
  await page.route(/bindings\?.*expect=/, lose, { times: 1 });
  await button(label, dialog).click();
  await see("Cannot reach weir", dialog);
  await confirm(label);
}

export async function resolveConflicts() {
  await step(
    "a retry and a deletion say what has happened",
    async () => {
      await rest("PUT", "/admin/v2/persistent/public/default/refunds");
      await open("binding", target);
      await field("expression").fill("key != 'mine'");
      await button("Save binding").click();
      await retry("Save");
      await see("Binding created", page.getByRole("status"));
      await open("binding", target);
      await button("Delete binding").click();
      await bindCel(target, "key != 'theirs'");
      await confirm("Delete");
      await see("It was not deleted");
      assert.equal(await expressionOf(target), "key != 'theirs'");
      await button("Delete it anyway", region("Active binding")).click();
      await retry("Delete");
      await see("Binding deleted", page.getByRole("status"));
      assert.equal(await expressionOf(target), undefined);
    },
    /(ERR_FAILED|status of 412).*bindings\?/,
  );
}
