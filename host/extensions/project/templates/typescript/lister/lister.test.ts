import assert from "node:assert/strict";
import { test } from "node:test";
import { listTopics } from "weir/testing";

import lister from "./lister.ts";

const topics = { news: { team: "all" }, orders: { team: "red" }, stock: { team: "blue" } };

await test("a team sees its own and shared topics", () => {
  assert.deepEqual(listTopics(lister, topics, { properties: { team: "red" } }), ["news", "orders"]);
});

await test("other clients see only shared topics", () => {
  assert.deepEqual(listTopics(lister, topics), ["news"]);
});
