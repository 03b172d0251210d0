/** Lookup tables, which operators upload with `weir table put`. */

import { typeName } from "./extension.ts";
import { parseExact } from "./json.ts";

/** The functions for tables in the interface `host` of weir.wit. */
export interface TableHost {
  declareTable(table: string, columns: string): void;
  tableRow(table: string, key: string): string | null | undefined;
  tableCell(table: string, key: string, column: string): string | null | undefined;
}

/** An integer stands for its decimal text. */
export type TableKey = string | number | bigint;

let host: TableHost | undefined;

/** The declarations of top-level code, which runs before there is a host. */
const early: [string, string][] = [];

export function connectTables(connected: TableHost): void {
  host = connected;
  for (const declaration of early) host.declareTable(...declaration);
}

function connectedHost(): TableHost {
  if (!host) throw new Error("a table can be read only during a call from weir");
  return host;
}

// The generated bindings trap on a value of the wrong type, which would lose the stack trace.
export function text(value: unknown): string {
  if (typeof value !== "string") throw new TypeError(`expected a string, not ${typeName(value)}`);
  return value;
}

function keyText(key: unknown): string {
  if (typeof key === "string" || typeof key === "bigint" || Number.isSafeInteger(key)) return String(key);
  const kind = typeof key === "number" ? "a fraction or a rounded number" : typeName(key);
  throw new TypeError(`a table's key must be a string or an integer, not ${kind}`);
}

/** A map from a text key to a row. */
export class Table {
  readonly name: string;

  /** Declares that the extension reads a table, and needs these columns. Call it at the top level or in `setup`. */
  constructor(name: string, columns: readonly string[] = []) {
    this.name = text(name);
    if (host) host.declareTable(name, columns.join("\n"));
    else early.push([name, columns.join("\n")]);
  }

  /** Returns whether a row has this key. */
  has(key: TableKey): boolean {
    return this.get(key, "") !== undefined;
  }

  /** Returns a cell's text, the JSON of another value, or `undefined` if there is no such row or it is null. */
  get(key: TableKey, column: string): string | undefined {
    return connectedHost().tableCell(this.name, keyText(key), text(column)) ?? undefined;
  }

  /** Returns a row, whose columns have names in lower case. The cells of a CSV file are strings. */
  row(key: TableKey): Record<string, unknown> | undefined {
    const json = connectedHost().tableRow(this.name, keyText(key));
    return json ? (parseExact(json) as Record<string, unknown>) : undefined;
  }
}
