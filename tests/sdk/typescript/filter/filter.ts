/** The conformance filter, which does what the property `do` says. */

import {
  defineFilter,
  type Message,
  optional,
  type OptionalPath,
  reschedule,
  Table,
  type TableKey,
  type Verdict,
} from "weir";

type Value = string | number | bigint | Uint8Array | null | undefined;

function values(message: Message): Record<string, Value> {
  return {
    text: message.property("text"),
    größe: message.property("größe"),
    number: message.propertyBigInt("number"),
    tier: message.subscriptionProperty("tier"),
    zone: message.consumerProperty("zone"),
    key: message.key,
    "ordering-key": message.orderingKey,
    topic: message.topic,
    producer: message.producer,
    "publish-time": message.publishTime,
    "event-time": message.eventTime,
    "sequence-id": message.fieldBigInt("sequenceId"),
    payload: message.payload,
    subscription: message.subscription,
    consumer: message.consumer,
    role: message.role,
    "redelivery-count": message.redeliveryCount,
    "schema-type": message.schema?.type,
    "schema-definition": message.schema?.definition,
    "schema-version": message.schema?.version,
    properties: pairs(message.properties),
    "subscription-properties": pairs(message.subscriptionProperties),
    "consumer-properties": pairs(message.consumerProperties),
    "rocketmq-message-id": message.rocketmqMessageId,
    "rocketmq-queue": message.rocketmqQueue,
    "rocketmq-offset": message.rocketmqOffset,
    "replicated-from": message.replicatedFrom,
    "deliver-at-time": message.deliverAtTime,
  };
}

const BUILT = Date.now();

const started: string[] = [];

async function startUp(step: string): Promise<void> {
  for (let round = 0; round < 100; round++) await Promise.resolve();
  started.push(step);
}

await startUp("awaited");
void startUp("not awaited");
Object.assign(globalThis, { started });

let plans: Table | undefined;

function lookUp(table: Table, name: string, message: Message): Value {
  const key: unknown = name === "table-cell" ? message.number("number") : message.property("text");
  if (name === "table-has") return Number(table.has(key as TableKey));
  if (name === "table-cell") return table.get(key as TableKey, "tier");
  return table.row(key as TableKey)?.tier as Value;
}

const cache: Uint8Array[] = [];

function spin(number: number): boolean {
  while (number !== 0) number |= 1;
  return true;
}

function pairs(all: Message["consumerProperties"]): string | undefined {
  if (!all) return undefined;
  const shown = Object.entries(all).filter(([name]) => name !== "do" && name !== "want");
  return shown
    .sort(([one], [other]) => (one < other ? -1 : 1))
    .map((pair) => pair.join("="))
    .join(",");
}

function localHour(time: Date, timeZone: string): number {
  try {
    return Number(new Intl.DateTimeFormat("en-GB", { timeZone, hour: "numeric" }).format(time));
  } catch {
    return time.getUTCHours();
  }
}

function render(value: Value): string {
  if (value instanceof Uint8Array)
    return [value.length, value.reduce((sum, byte) => sum + byte, 0)].join(":");
  return String(value ?? "missing");
}

function paths(...declared: (string | OptionalPath)[]) {
  return (config: { label: string }) => (config.label === "paths" ? declared : []);
}

function pathValues(message: Message): Record<string, Value> {
  const text = message.payloadText("a.text");
  const [number, flag] = [message.payloadFloat("float"), message.payloadBool("flag")];
  return {
    "path-text": text,
    "path-number": message.payloadBigInt('a["the number"]'),
    "path-float": number === undefined ? undefined : number * 4,
    "path-bool": typeof flag === "boolean" ? Number(flag) : undefined,
    "path-value": message.payloadValue("value") as Value,
  };
}

export default defineFilter(
  {
    class: "conformance.Filter",
    config: { label: { type: "string", default: "none" }, limit: { type: "integer", default: 5 } },
    setup(config) {
      if (config.limit < 0) throw new RangeError("limit must not be negative");
      if (config.label === "table") plans = new Table("plans", ["tier"]);
      return config;
    },
    properties: ["do", "want", "text", "größe"],
    numbers: ["number"],
    payloadTexts: paths(optional("a.text")),
    payloadNumbers: paths(optional('a["the number"]')),
    payloadFloats: paths(optional("float"), "float"),
    payloadBools: paths(optional("flag")),
    payloadValues: paths(optional("value")),
    subscriptionProperties: ["tier"],
    consumerProperties: ["zone"],
    fields: (config) => [
      ...(config.label === "decoded" ? (["decodedPayload", "decodedKey"] as const) : []),
      "payload",
      "schema",
      "properties",
      "subscriptionProperties",
      "consumerProperties",
      "rocketmqMessageId",
      "rocketmqQueue",
      "rocketmqOffset",
      "replicatedFrom",
      "deliverAtTime",
      "key",
      "orderingKey",
      "topic",
      "producer",
      "publishTime",
      "eventTime",
      "sequenceId",
      "subscription",
      "consumer",
      "role",
      "redeliveryCount",
    ],
  },
  (message, config) => {
    const action = message.property("do") ?? "reject";
    const text = message.property("text") ?? "";
    switch (action) {
      case "accept":
        return true;
      case "reschedule":
        return reschedule(message.number("number") ?? 0);
      case "cache":
        return cache.push(new Uint8Array(message.number("number") ?? 0)) > 0;
      case "spin":
        return spin(message.number("number") ?? 0);
      case "throw":
        throw new Error("thrown on purpose");
      case "log":
        console.info("info: %s", text);
        console.warn("warn:", text);
        console.error(`error: ${text}`);
        return true;
      case "print":
        console.log("printed:", text);
        return true;
      case "clock": {
        const elapsed = Date.now() / 1000 - (message.number("number") ?? 0);
        return elapsed >= 0 && elapsed < 3600 && Date.now() > BUILT;
      }
      case "local-hour":
        return localHour(new Date(message.eventTime ?? 0), text) === message.number("number");
      case "web":
        // A component has `URL` and `structuredClone` only if its code mentions them.
        try {
          return structuredClone(URL.canParse(text)) && globalThis.crypto.randomUUID().length > 0;
        } catch {
          return false;
        }
      case "eval":
        // For tests of how the interpreter behaves in the sandbox.
        return (globalThis.eval(`(message) => { ${text} }`) as (message: Message) => Verdict)(message);
    }
    const known: Record<string, Value> = { ...config, ...values(message) };
    if (config.label === "decoded") {
      known["decoded-payload"] = message.decodedPayload() as Value;
      known["decoded-key"] = message.decodedKey() as Value;
    }
    if (action.startsWith("path-")) Object.assign(known, pathValues(message));
    if (plans) known[action] = lookUp(plans, action, message);
    if (!Object.hasOwn(known, action)) return false;
    const got = render(known[action]);
    if (got !== message.property("want")) throw new Error(`got ${got}`);
    return true;
  },
);
