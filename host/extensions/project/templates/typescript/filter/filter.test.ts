import assert from "node:assert/strict";
import { test } from "node:test";
import { evaluate } from "weir/testing";

import filter from "./filter.ts";

await test("accepts only priorities above the threshold", () => {
  assert.equal(evaluate(filter, { payload: { priority: 6 } }), true);
  assert.equal(evaluate(filter, { payload: { priority: 6 } }, { above: 6 }), false);
});

await test("fails a message without a priority", () => {
  assert.throws(() => evaluate(filter, { payload: { urgency: 6 } }), /no priority/);
});
