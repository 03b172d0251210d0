/** Runs filters and listers in unit tests, without a component or a server. Exceptions reach the test. */

import { type Filter, toReschedule, type Verdict } from "./filter.ts";
import { stringifyExact } from "./json.ts";
import {
  decodeNames,
  encodeNames,
  type Handle,
  type Host,
  type Lister,
  type Request,
  TopicSet,
} from "./lister.ts";
import {
  Cursor,
  type Field,
  type IntegerField,
  isPathGroup,
  type Message,
  type Properties,
  type Slot,
} from "./message.ts";
import { cellAt, integerCell } from "./sample-paths.ts";
import { connectTables } from "./table.ts";

// The local time zone of every extension.
process.env["TZ"] = "UTC";

/** The content of a test message. What is left out is missing, except that the payload is empty. */
export interface MessageValues extends Partial<
  Pick<Message, Exclude<Field, "payload" | IntegerField>> & Record<IntegerField, number | bigint | undefined>
> {
  /** Bytes, text, or any other value, which is written as JSON. */
  payload?: unknown;
  /** Any value that JSON can hold, in which paths are found. By default it is the payload, read as JSON. */
  decodedPayload?: unknown;
  /** Likewise. By default it is the key. */
  decodedKey?: unknown;
}

/** Returns the verdict on one message. */
export function evaluate<Config>(
  filter: Filter<Config>,
  values: MessageValues = {},
  config: Partial<NoInfer<Config>> = {},
): Verdict {
  const instance = filter.instantiate(config);
  const message = new Cursor(() => toBytes(values.payload));
  for (const slot of instance.slots) {
    const value = cell(slot, values);
    const isLarge = typeof value === "bigint";
    message.setColumn(slot, isLarge ? Object.assign(() => null, { exact: () => value }) : () => value);
  }
  const result = instance.evaluate(message, instance.config);
  if (message.failedRead) throw message.failedRead;
  return typeof result === "boolean" ? result : toReschedule(result);
}

function toBytes(payload: unknown = ""): Uint8Array {
  if (payload instanceof Uint8Array) return payload;
  return new TextEncoder().encode(typeof payload === "string" ? payload : stringifyExact(payload));
}

function cell({ group, name }: Slot, values: MessageValues): unknown {
  if (isPathGroup(group)) {
    const { payload = null, decodedPayload } = values;
    return cellAt(
      name,
      group,
      toBytes(decodedPayload === undefined ? payload : stringifyExact(decodedPayload)),
    );
  }
  if (group === "fields") {
    const fields: Record<string, unknown> = {
      ...values,
      payload: toBytes(values.payload),
      decodedPayload:
        values.decodedPayload === undefined
          ? new TextDecoder().decode(toBytes(values.payload))
          : stringifyExact(values.decodedPayload),
      decodedKey: stringifyExact(values.decodedKey === undefined ? (values.key ?? null) : values.decodedKey),
      properties: JSON.stringify(values.properties ?? {}),
      subscriptionProperties: JSON.stringify(values.subscriptionProperties ?? {}),
      consumerProperties: JSON.stringify(
        values.consumerProperties ?? (values.consumer === undefined ? undefined : {}),
      ),
      schemaType: values.schema?.type,
      schemaDefinition: values.schema?.definition,
      schemaVersion: values.schema?.version,
    };
    const value = fields[name];
    return typeof value === "bigint" ? integerCell(value) : value;
  }
  if (group !== "numbers") return values[group]?.[name];
  const text = values.properties?.[name] ?? "";
  return /^[+-]?\d+$/.test(text) ? integerCell(BigInt(text)) : undefined;
}

/**
 * Returns the sorted names that a client would see. `topics` maps short or full names to topic properties. The
 * result spells the names as `topics` does.
 */
export function listTopics<Config>(
  lister: Lister<Config>,
  topics: Readonly<Record<string, Properties>>,
  request: Partial<Request> = {},
  config: Partial<NoInfer<Config>> = {},
): string[] {
  const { namespace = "public/default", mode = "PERSISTENT", properties = {} } = request;
  const prefix = `${mode === "NON_PERSISTENT" ? "non-" : ""}persistent://${namespace}/`;
  const inScope = (full: string) =>
    full.startsWith(prefix) || (mode === "ALL" && full.startsWith(`non-${prefix}`));
  const given = new Map(
    Object.keys(topics).map((name) => [name.includes("://") ? name : prefix + name, name]),
  );
  const asGiven = (full: string) => given.get(full) ?? full;
  const all = new Names([...given.keys()].filter(inScope));
  const host: Host = {
    all: () => all,
    withProperty: (key, value) => all.where((full) => topics[asGiven(full)]?.[key] === value),
    matching(pattern) {
      const expression = new RegExp(`^(?:${pattern})$`);
      return all.where((full) => expression.test(full.replace(/^.*?:\/\//, "")));
    },
    named: (names) => new Names(decodeNames(names)),
    names: (of: Names, start, limit) => encodeNames([...of].sort().slice(start, start + limit)),
    inTable(table, column, value, topicColumn) {
      const keys = [...rowsOf(table).keys()].filter((key) => tableCell(table, key, column) === value);
      const named = new Set(keys.map((key) => tableCell(table, key, topicColumn)));
      const spellings = (full: string) => [full, full.replace(/^.*?:\/\//, ""), full.replace(/^.*\//, "")];
      return all.where((full) => spellings(full).some((name) => named.has(name)));
    },
  };
  const answer = lister.instantiate(config)({ ...request, namespace, mode, properties }, host);
  return [...new TopicSet(host, answer)].filter(inScope).map(asGiven).sort();
}

class Names extends Set<string> implements Handle {
  where(test: (name: string) => boolean): Names {
    return new Names([...this].filter(test));
  }

  intersect(other: Names): Names {
    return this.where((name) => other.has(name));
  }

  unite(other: Names): Names {
    return new Names([...this, ...other]);
  }

  without(other: Names): Names {
    return this.where((name) => !other.has(name));
  }
}

type Row = Readonly<Record<string, unknown>>;

const tables = new Map<string, Map<string, Row>>();

/** Sets the rows of a table. `key` names the key column. */
export function putTable(name: string, key: string, rows: readonly Row[]): void {
  const lower = (row: Row) =>
    Object.fromEntries(Object.entries(row).map(([column, value]) => [column.toLowerCase(), value]));
  tables.set(name, new Map(rows.map(lower).map((row) => [String(row[key.toLowerCase()]), row])));
}

function rowsOf(table: string): Map<string, Row> {
  const rows = tables.get(table);
  if (!rows) throw new Error(`the table ${table} does not exist; call putTable`);
  return rows;
}

function tableCell(table: string, key: string, column: string): string | undefined {
  const rows = rowsOf(table);
  const name = column.toLowerCase();
  if (name && rows.size > 0 && ![...rows.values()].some((row) => Object.hasOwn(row, name))) {
    throw new Error(`the table ${table} has no column ${JSON.stringify(column)}`);
  }
  const row = rows.get(key);
  const value = row && (name ? row[name] : "");
  if (value === undefined || value === null) return undefined;
  return typeof value === "string" ? value : stringifyExact(value);
}

connectTables({
  // A test puts its tables after it has imported the extension.
  declareTable: () => undefined,
  tableCell,
  tableRow(table, key) {
    const row = rowsOf(table).get(key);
    return row && stringifyExact(row);
  },
});
