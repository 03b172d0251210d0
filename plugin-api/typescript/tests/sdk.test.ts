/** Tests of the parts of the SDK that need no component. The conformance suite covers the rest. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { defineFilter, defineLister, type Message, optional, reschedule } from "weir";
import { evaluate, listTopics } from "weir/testing";

import * as utf8 from "../src/component/utf8.ts";

await test("settings give a schema, types and defaults at every depth", () => {
  const filter = defineFilter(
    {
      class: "test.Rules",
      config: {
        rules: { items: { properties: { name: { type: "string", default: "n" } } } },
        mode: { enum: ["a", "b"], optional: true },
      },
      setup: ({ rules, mode }) => rules.map((rule) => rule.name + (mode ?? "")),
      numbers: (names) => names,
    },
    (message, names) => names.every((name) => message.number(name) !== undefined),
  );
  const object = { type: "object", additionalProperties: false };
  const rule = { ...object, properties: { name: { type: "string", default: "n" } }, required: [] };
  assert.deepEqual((JSON.parse(filter.description) as { schema: unknown }).schema, {
    ...object,
    properties: { rules: { type: "array", items: rule }, mode: { enum: ["a", "b"] } },
    required: ["rules"],
  });
  const isNumber = (n: string) => evaluate(filter, { properties: { n } }, { rules: [{} as never] });
  assert.deepEqual(["+7", "1.5", "", "9223372036854775808"].map(isNumber), [true, false, false, false]);
  assert.throws(() => evaluate(filter), /config.rules is required/);
});

await test("wrong declarations name the mistake", () => {
  const cases: [object, RegExp][] = [
    [{ properties: "region" }, /properties must be an array/],
    [{ fields: ["colour"] }, /unknown field "colour"/],
    [{ properties: [optional("a")] }, /only a payload path can be optional/],
    [{ config: { above: 5 } }, /above must be a schema/],
  ];
  for (const [options, expected] of cases) {
    assert.throws(() => defineFilter({ class: "test.Wrong", ...options }, () => true), expected);
  }
});

await test("only declared fields are readable", () => {
  const values = { payload: 2, schema: { type: "JSON", definition: new Uint8Array(), version: 2 } };
  const matches = (message: Message) => message.json() === message.schema?.version;
  assert.equal(
    evaluate(defineFilter({ class: "test.Both", fields: ["payload", "schema"] }, matches), values),
    true,
  );
  const filter = defineFilter({ class: "test.One", fields: ["payload"] }, matches);
  assert.throws(() => evaluate(filter, values), /"schema" is not declared/);
});

await test("delays are clamped", () => {
  assert.deepEqual([-1, 1.5, Infinity].map(reschedule), [0, 1, 2 ** 32 - 1].map(reschedule));
  assert.throws(() => reschedule(NaN), RangeError);
});

await test("sets combine and iterate over several pages", () => {
  const lister = defineLister({ class: "test.Odd" }, (_, topics) => {
    const odd = topics.all().difference(topics.withProperty("odd", "0"));
    return topics.named([...odd]).intersection(topics.matching(String.raw`.*/\d+`));
  });
  const numbers = Array.from({ length: 4000 }, (_, n) => 1000 + n);
  const topics = Object.fromEntries(numbers.map((n) => [n, { odd: String(n % 2) }]));
  const listed = listTopics(lister, { ...topics, x: {}, "persistent://other/ns/1": {} });
  assert.deepEqual(listed, numbers.filter((n) => n % 2).map(String));
});

await test("fuzz: TextDecoder agrees with that of Node.js", () => {
  const boundaries = Buffer.from("0025417f808f909fa0bbbfc0c2dfe0e1edeff0f1f4f5ff", "hex");
  let state = 31;
  const random = (limit: number) => (state = (state * 48271) % 0x7fffffff) % limit;
  for (let round = 0; round < 20_000; round++) {
    const bytes = Uint8Array.from({ length: random(8) }, () =>
      boundaries.readUint8(random(boundaries.length)),
    );
    assert.equal(new utf8.TextDecoder().decode(bytes), new TextDecoder().decode(bytes), bytes.join());
  }
});

await test("local time is UTC, as in the sandbox", () => {
  assert.equal(new Date(0).getHours(), 0);
});
