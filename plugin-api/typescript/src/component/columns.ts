/** Columns of a batch, in the layout that `judge` in weir.wit describes. */

import type { Column, Slot } from "../message.ts";
import { decodeBinary, isAscii, toBinary } from "./utf8.ts";

const LAYOUT = 1;
const HEADER_BYTES = 16;
const DESCRIPTOR_BYTES = 16;
const TEXT = 2;
const NUMBER = 3;
const CONSTANT = 1;
const ALL_PRESENT = 2;
const ASCII = 4;

/** Returns the number of messages, and the columns by slot. A field that no message has may lack a column. */
export function decode(batch: Uint8Array, slots: readonly Slot[]): { rows: number; columns: Column[] } {
  // The bindings give each list its own buffer, so the sections are aligned.
  const { buffer } = batch;
  const view = new DataView(buffer);
  if (view.getUint16(0, true) !== LAYOUT) {
    throw new Error("unknown batch layout; rebuild the filter with this version of weir");
  }
  const end = HEADER_BYTES + DESCRIPTOR_BYTES * view.getUint16(2, true);
  const rows = view.getUint32(4, true);
  const columns: Column[] = [];
  for (let at = HEADER_BYTES; at < end; at += DESCRIPTOR_BYTES) {
    const type = view.getUint8(at + 2);
    const flags = view.getUint8(at + 3);
    const dataAt = view.getUint32(at + 12, true);
    const cells = flags & CONSTANT ? 1 : rows;
    const slot = view.getUint16(at, true);
    let column: Column;
    let exact: Column["exact"];
    if (type === NUMBER && slots[slot]?.group === "payloadFloats") {
      const values = new Float64Array(buffer, dataAt, cells);
      column = (row) => values[row];
    } else if (type === NUMBER) {
      const values = new BigInt64Array(buffer, dataAt, cells);
      column = slots[slot]?.group === "payloadBools" ? (row) => Boolean(values[row]) : integers(values);
      exact = (row) => values[flags & CONSTANT ? 0 : row];
    } else {
      const offsets = new Uint32Array(buffer, view.getUint32(at + 8, true), cells + 1);
      const data = new Uint8Array(buffer, dataAt, offsets[cells]);
      const bytes = (row: number) => data.subarray(offsets[row], offsets[row + 1]);
      column = type === TEXT ? texts(data, offsets, flags) : bytes;
    }
    if (flags & CONSTANT) column = constant(column(0));
    if (!(flags & ALL_PRESENT)) column = sparse(column, new Uint8Array(buffer, view.getUint32(at + 4, true)));
    if (flags & ASCII) column.toText = toBinary;
    if (exact) column.exact = exact;
    columns[slot] = column;
  }
  return { rows, columns };
}

function integers(values: BigInt64Array): Column {
  const halves = new Uint32Array(values.buffer, values.byteOffset, 2 * values.length);
  const upperHalves = halves.subarray(1);
  return (row) => {
    // Most integers have no upper half, and then need no call, which is expensive in QuickJS.
    const at = row + row;
    if (!upperHalves[at]) return halves[at];
    const number = Number(values[row]);
    return Number.isSafeInteger(number) ? number : null;
  };
}

function texts(data: Uint8Array, offsets: Uint32Array, flags: number): Column {
  const binary = toBinary(data);
  const cell = (row: number) => binary.slice(offsets[row], offsets[row + 1]);
  return flags & ASCII || isAscii(binary) ? cell : (row) => decodeBinary(cell(row));
}

function constant(value: unknown): Column {
  return () => value;
}

function sparse(cells: Column, presence: Uint8Array): Column {
  return (row) => (((presence[row >> 3] as number) >> (row & 7)) & 1 ? cells(row) : undefined);
}
