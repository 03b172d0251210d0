/** The test kit reads payload paths as the host does, and no integer is rounded. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { defineFilter, type Message, optional } from "weir";
import { evaluate } from "weir/testing";

import { stringifyExact } from "../src/json.ts";

const READERS = {
  text: ["payloadTexts", (message, path) => message.payloadText(path)],
  i64: ["payloadNumbers", (message, path) => message.payloadBigInt(path)],
  f64: ["payloadFloats", (message, path) => message.payloadFloat(path)],
  bool: ["payloadBools", (message, path) => message.payloadBool(path)],
  json: ["payloadValues", (message, path) => stringifyExact(message.payloadValue(path))],
} satisfies Record<string, [string, (message: Message, path: string) => unknown]>;

type Kind = keyof typeof READERS;

function read(path: string, kind: Kind, payload: unknown): string {
  const [group, reader] = READERS[kind];
  let result = "";
  const filter = defineFilter({ class: "test.Path", [group]: [path] }, (message) => {
    const value = reader(message, path);
    result = value === undefined ? "missing" : `=${String(value)}`;
    return true;
  });
  try {
    evaluate(filter, { payload });
    return result;
  } catch (error) {
    return String(error).includes("invalid path") ? "invalid" : "fail";
  }
}

await test("the shared cases have their results", () => {
  const cases = readFileSync(new URL("../../../tests/sdk/paths.tsv", import.meta.url), "utf8");
  for (const line of cases.trimEnd().split("\n")) {
    if (line.startsWith("#")) continue;
    const [path, kind, payload, result] = line.split("\t") as [string, Kind, string, string];
    const isFloat = kind === "f64" && result.startsWith("=");
    assert.equal(read(path, kind, payload), isFloat ? `=${String(Number(result.slice(1)))}` : result, line);
  }
  assert.equal(read("a", "i64", Buffer.from('{"a": 1, "b": "\xff"}', "latin1")), "fail");
});

await test("an integer is exact, or the message fails even inside try", () => {
  const readers: [(message: Message) => unknown, (message: Message) => unknown, RegExp][] = [
    [(it) => it.payloadNumber("id"), (it) => it.payloadBigInt("id"), /payloadBigInt\("id"\)/],
    [(it) => it.number("id"), (it) => it.propertyBigInt("id"), /propertyBigInt\("id"\)/],
    [(it) => it.sequenceId, (it) => it.fieldBigInt("sequenceId"), /fieldBigInt\("sequenceId"\)/],
  ];
  const reads = (reader: (message: Message) => unknown, id: bigint, expected: unknown) => {
    const filter = defineFilter(
      {
        class: "test.Id",
        payloadNumbers: [optional("id")],
        numbers: ["id"],
        fields: ["sequenceId", "payload"],
      },
      (message) => {
        try {
          return reader(message) === expected;
        } catch {
          return false;
        }
      },
    );
    return evaluate(filter, { payload: { id }, properties: { id: String(id) }, sequenceId: id });
  };
  const largest = 2n ** 53n - 1n;
  for (const [asNumber, asBigInt, remedy] of readers) {
    for (const sign of [1n, -1n]) {
      assert.equal(reads(asNumber, sign * largest, Number(sign * largest)), true);
      assert.throws(() => reads(asNumber, sign * (largest + 1n), undefined), remedy);
    }
    for (const id of [7n, 2n ** 63n - 1n]) assert.equal(reads(asBigInt, id, id), true);
  }
  const inJson = (message: Message) => (message.json() as { id: unknown }).id;
  assert.equal(reads(inJson, largest + 2n, largest + 2n), true);
});

await test("an integer setting that a number would round is refused", () => {
  const config = { id: { type: "integer", default: 0 }, limit: { type: "number", default: 0 } } as const;
  const filter = defineFilter({ class: "test.Id", config }, (_, { limit }) => limit === 1e20);
  assert.throws(() => evaluate(filter, {}, { id: (2n ** 53n) as never }), /config.id is beyond 2\^53/);
  assert.equal(evaluate(filter, {}, { limit: (10n ** 20n) as never }), true);
});
