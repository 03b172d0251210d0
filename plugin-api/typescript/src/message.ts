/** The filter's view of one message, limited to the fields that the filter declared. */

import { parseExact } from "./json.ts";

export const FIELDS = [
  "payload",
  "schema",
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
  "properties",
  "subscriptionProperties",
  "consumerProperties",
  "rocketmqMessageId",
  "rocketmqQueue",
  "rocketmqOffset",
  "replicatedFrom",
  "deliverAtTime",
] as const;

export type Field = (typeof FIELDS)[number];

/** Not part of `Field`, because a filter that declares one of these fails on messages that cannot be decoded. */
export const DECODED_FIELDS = ["decodedPayload", "decodedKey"] as const;

export type DecodedField = (typeof DECODED_FIELDS)[number];

/** The fields that are 64-bit integers. */
export type IntegerField = Extract<
  Field,
  `${string}Time` | "sequenceId" | "redeliveryCount" | "rocketmqQueue" | "rocketmqOffset"
>;

export const SCHEMA_FIELDS = ["schemaType", "schemaDefinition", "schemaVersion"] as const;

/** The options that declare paths, and their types in the contract. */
export const PATH_TYPES = {
  payloadTexts: "text",
  payloadNumbers: "i64",
  payloadFloats: "f64",
  payloadBools: "bool",
  payloadValues: "json",
} as const;

export type PathGroup = keyof typeof PATH_TYPES;

export function isPathGroup(group: string): group is PathGroup {
  return group in PATH_TYPES;
}

export const GROUPS = [
  ...(Object.keys(PATH_TYPES) as PathGroup[]),
  "properties",
  "numbers",
  "fields",
  "subscriptionProperties",
  "consumerProperties",
] as const;

/** An option of `defineFilter` that declares fields. */
export type Group = (typeof GROUPS)[number];

/** A field that a filter reads. */
export interface Slot {
  readonly group: Group;
  readonly name: string;
  readonly isOptional?: boolean;
}

export type Properties = Readonly<Record<string, string>>;

/** The values of one field, by row. An integer that a number would round is `null`, which is cheap to test for. */
export interface Column {
  (row: number): unknown;
  /** Turns a cell of bytes into a string, if the host has found that all are ASCII. */
  toText?: (cell: Uint8Array) => string;
  /** Returns the integer whose cell is `null`. */
  exact?: (row: number) => bigint | undefined;
}

/** The schema that a message was written with. */
export interface Schema {
  /** Pulsar's name of the schema type, such as `AVRO` or `JSON`. */
  readonly type: string;
  /** Cache parsed schemas by the definition, because versions are counted per topic. */
  readonly definition: Uint8Array;
  readonly version: number;
}

/** The message that is being evaluated. The object is reused, so keep its values instead of itself. */
export type Message = Omit<Cursor, "row" | "failedRead" | "setColumn">;

const utf8 = new TextDecoder("utf-8", { fatal: true });

type Integer = number | null | undefined;

function bigIntAt(column: Column, row: number): bigint | undefined {
  const cell = column(row) as Integer;
  if (cell === null) return column.exact?.(row);
  return cell === undefined ? undefined : BigInt(cell);
}

function noColumns(): Record<string, Column | undefined> {
  return Object.create(null) as Record<string, Column>;
}

/** A position in a batch. Its accessors repeat their lookup, because calls are expensive in QuickJS. */
export class Cursor {
  row = 0;
  /** Fails the message even if the filter catches it, which could otherwise reject every message. */
  failedRead: Error | undefined = undefined;

  readonly #payloadTexts = noColumns();
  readonly #payloadNumbers = noColumns();
  readonly #payloadFloats = noColumns();
  readonly #payloadBools = noColumns();
  readonly #payloadValues = noColumns();
  readonly #properties = noColumns();
  readonly #numbers = noColumns();
  readonly #subscriptionProperties = noColumns();
  readonly #consumerProperties = noColumns();
  readonly #fields = noColumns();
  readonly #groups = {
    payloadTexts: this.#payloadTexts,
    payloadNumbers: this.#payloadNumbers,
    payloadFloats: this.#payloadFloats,
    payloadBools: this.#payloadBools,
    payloadValues: this.#payloadValues,
    properties: this.#properties,
    numbers: this.#numbers,
    subscriptionProperties: this.#subscriptionProperties,
    consumerProperties: this.#consumerProperties,
    fields: this.#fields,
  };

  constructor(private readonly fetchPayload: (row: number) => Uint8Array) {}

  setColumn(slot: Slot, column: Column): void {
    this.#groups[slot.group][slot.name] = column;
  }

  /** Returns a string of the payload, or `undefined` if it is absent or null. */
  payloadText(path: string): string | undefined {
    const column = this.#payloadTexts[path] ?? this.undeclared("payloadTexts", path);
    return column(this.row) as string | undefined;
  }

  /** Returns an integer of the payload, or `undefined`. Beyond 2^53, the message fails: use {@link payloadBigInt}. */
  payloadNumber(path: string): number | undefined {
    const column = this.#payloadNumbers[path] ?? this.undeclared("payloadNumbers", path);
    const value = column(this.row) as Integer;
    return value === null ? this.tooLarge("payloadBigInt", path) : value;
  }

  /** Returns an integer of the payload with all its 64 bits, or `undefined`. Declare it in `payloadNumbers`. */
  payloadBigInt(path: string): bigint | undefined {
    return bigIntAt(this.#payloadNumbers[path] ?? this.undeclared("payloadNumbers", path), this.row);
  }

  /** Returns any number of the payload, or `undefined`. */
  payloadFloat(path: string): number | undefined {
    const column = this.#payloadFloats[path] ?? this.undeclared("payloadFloats", path);
    return column(this.row) as number | undefined;
  }

  /** Returns a boolean of the payload, or `undefined`. */
  payloadBool(path: string): boolean | undefined {
    const column = this.#payloadBools[path] ?? this.undeclared("payloadBools", path);
    return column(this.row) as boolean | undefined;
  }

  /** Returns any value of the payload, such as a list, or `undefined`. It has the types of {@link decodedPayload}. */
  payloadValue(path: string): unknown {
    const json = (this.#payloadValues[path] ?? this.undeclared("payloadValues", path))(this.row);
    return json === undefined ? undefined : parseExact(json as string);
  }

  /** Returns a property, or `undefined` if the producer did not set it. */
  property(name: string): string | undefined {
    return (this.#properties[name] ?? this.undeclared("properties", name))(this.row) as string | undefined;
  }

  /** Returns a property that is a 64-bit decimal integer, or `undefined`. Beyond 2^53, the message fails. */
  number(name: string): number | undefined {
    const value = (this.#numbers[name] ?? this.undeclared("numbers", name))(this.row) as Integer;
    return value === null ? this.tooLarge("propertyBigInt", name) : value;
  }

  /** Like {@link number}, with all 64 bits. Declare the property in `numbers`. */
  propertyBigInt(name: string): bigint | undefined {
    return bigIntAt(this.#numbers[name] ?? this.undeclared("numbers", name), this.row);
  }

  /** Returns a field such as `sequenceId` with all its 64 bits. Its getter fails the message beyond 2^53. */
  fieldBigInt(name: IntegerField): bigint | undefined {
    return bigIntAt(this.#fields[name] ?? this.undeclared("fields", name), this.row);
  }

  /** Returns a property of the subscription, or `undefined` if it is not set. */
  subscriptionProperty(name: string): string | undefined {
    const column = this.#subscriptionProperties[name] ?? this.undeclared("subscriptionProperties", name);
    return column(this.row) as string | undefined;
  }

  /** Returns a property of the consumer, or `undefined` if it is not set. */
  consumerProperty(name: string): string | undefined {
    const column = this.#consumerProperties[name] ?? this.undeclared("consumerProperties", name);
    return column(this.row) as string | undefined;
  }

  /** The decompressed payload. A large one is copied from the host on each access. */
  get payload(): Uint8Array {
    return (this.field("payload") as Uint8Array | undefined) ?? this.fetchPayload(this.row);
  }

  /** Returns the payload as text. Throws if it is not UTF-8. */
  text(): string {
    const column = this.#fields["payload"] ?? this.undeclared("fields", "payload");
    const cell = column(this.row) as Uint8Array | undefined;
    if (cell === undefined) return utf8.decode(this.fetchPayload(this.row));
    return column.toText ? column.toText(cell) : utf8.decode(cell);
  }

  /** Returns the parsed payload, in which an integer beyond 2^53 is a `bigint`. Throws if it is not JSON. */
  json(): unknown {
    return parseExact(this.text());
  }

  /**
   * Returns the payload as weir decodes it with its schema, in JSON's types. A tombstone is `null`, and an integer
   * beyond 2^53 is a `bigint`.
   */
  decodedPayload(): unknown {
    return parseExact(this.field("decodedPayload") as string);
  }

  /** Returns the key of a key/value schema likewise. Any other key is a string, or `null`. */
  decodedKey(): unknown {
    return parseExact(this.field("decodedKey") as string);
  }

  /** The schema that the producer used, or `undefined` if it used none. */
  get schema(): Schema | undefined {
    if (!this.#fields[SCHEMA_FIELDS[0]]) this.undeclared("fields", "schema");
    const [type, definition = new Uint8Array(), version = 0] = SCHEMA_FIELDS.map((name) => this.field(name));
    return type === undefined ? undefined : ({ type, definition, version } as Schema);
  }

  /** The partition key. */
  get key(): string | undefined {
    return this.field("key") as string | undefined;
  }

  /** The ordering key. */
  get orderingKey(): Uint8Array | undefined {
    return this.field("orderingKey") as Uint8Array | undefined;
  }

  /** The full topic name. */
  get topic(): string | undefined {
    return this.field("topic") as string | undefined;
  }

  /** The producer's name. */
  get producer(): string | undefined {
    return this.field("producer") as string | undefined;
  }

  /** The publish time, in milliseconds since the Unix epoch. */
  get publishTime(): number | undefined {
    return this.integer("publishTime");
  }

  /** The event time, in milliseconds since the Unix epoch. */
  get eventTime(): number | undefined {
    return this.integer("eventTime");
  }

  /** The producer's sequence id. */
  get sequenceId(): number | undefined {
    return this.integer("sequenceId");
  }

  /** The subscription's name. */
  get subscription(): string | undefined {
    return this.field("subscription") as string | undefined;
  }

  /** The name of the consumer that would receive the message. */
  get consumer(): string | undefined {
    return this.field("consumer") as string | undefined;
  }

  /** The consumer's authenticated role, or `undefined` if authentication is off. */
  get role(): string | undefined {
    return this.field("role") as string | undefined;
  }

  /** How often a consumer has received the message and requested redelivery. */
  get redeliveryCount(): number | undefined {
    return this.integer("redeliveryCount");
  }

  /** All properties. One that is declared by name is much cheaper. */
  get properties(): Properties {
    return this.map("properties") ?? {};
  }

  /** All properties of the subscription. */
  get subscriptionProperties(): Properties {
    return this.map("subscriptionProperties") ?? {};
  }

  /** All properties of the consumer, or `undefined` if there is no consumer. */
  get consumerProperties(): Properties | undefined {
    return this.map("consumerProperties");
  }

  /** The id of a RocketMQ message, as its consumer sees it. */
  get rocketmqMessageId(): string | undefined {
    return this.field("rocketmqMessageId") as string | undefined;
  }

  /** The number of a RocketMQ message's queue. */
  get rocketmqQueue(): number | undefined {
    return this.integer("rocketmqQueue");
  }

  /** The offset of a RocketMQ message in its queue. */
  get rocketmqOffset(): number | undefined {
    return this.integer("rocketmqOffset");
  }

  /** The cluster from which Pulsar has replicated the message. */
  get replicatedFrom(): string | undefined {
    return this.field("replicatedFrom") as string | undefined;
  }

  /** The time until which a Pulsar message is delayed, in milliseconds since the Unix epoch. */
  get deliverAtTime(): number | undefined {
    return this.integer("deliverAtTime");
  }

  /** Has no prototype, so that a name such as `constructor` is found only if it is a property. */
  private map(name: string): Properties | undefined {
    const json = this.field(name) as string | undefined;
    return json === undefined ? undefined : (Object.setPrototypeOf(JSON.parse(json), null) as Properties);
  }

  private field(name: string): unknown {
    return (this.#fields[name] ?? this.undeclared("fields", name))(this.row);
  }

  private integer(name: string): number | undefined {
    const value = (this.#fields[name] ?? this.undeclared("fields", name))(this.row) as Integer;
    return value === null ? this.tooLarge("fieldBigInt", name) : value;
  }

  private tooLarge(method: string, name: string): never {
    this.failedRead = new RangeError(
      `${name} is beyond 2^53, so a number would round it: read it with ${method}(${JSON.stringify(name)})`,
    );
    throw this.failedRead;
  }

  private undeclared(group: Group, name: string): never {
    this.failedRead = new ReferenceError(
      `"${name}" is not declared: add it to ${group}: [...] in defineFilter`,
    );
    throw this.failedRead;
  }
}

// A type error is only a warning, so a misspelled member such as `message.priority` has to fail when it is read.
Object.setPrototypeOf(
  Cursor.prototype,
  new Proxy(
    {},
    {
      get(base, name, cursor: Cursor): unknown {
        if (typeof name === "symbol" || name in base || name === "toJSON" || name === "then") {
          return Reflect.get(base, name);
        }
        cursor.failedRead = new TypeError(
          `a message has no member "${name}": use payloadText(path), property(name), number(name), json() or a declared field`,
        );
        throw cursor.failedRead;
      },
    },
  ),
);
