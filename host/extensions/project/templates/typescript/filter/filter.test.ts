import assert from "node:assert/strict";
import { test } from "node:test";
import { evaluate } from "weir/testing";

import filter from "./filter.ts";

await test("accepts only priorities above the threshold", () => {
  assert.equal(evaluate(filter, { payload: { priority: 6 } }), true);
  assert.equal(evaluate(filter, { payload: { priority: 6 } }, { above: 6 }), false);
});

await test("rejects a message without a priority", () => {
  assert.equal(evaluate(filter, {}), false);
});
