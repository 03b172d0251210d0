/** The exports of the world `filter-guest`. */

import * as host from "weir:extension/host@1.0.0";

import { type FilterInstance, toReschedule } from "../filter.ts";
import { Cursor, isPathGroup, PATH_TYPES, type Slot } from "../message.ts";
import { decode } from "./columns.ts";
import { reportFailure, reporting } from "./log.ts";
import { createMeta, type Load, type Meta } from "./meta.ts";
import { acknowledge, checkUnsupportedUse, unsupportedUse } from "./unsupported.ts";

const ACCEPT = 0;
const REJECT = 1;
const RESCHEDULE = 2;
const FAILED = 3;

/** Ends a list of fields that has a required path, so that a host which would ignore that refuses the list. */
const REQUIRED_PATHS = { field: "required payload paths (weir 4.0 or later)" };

export async function start(load: Load<FilterInstance>): Promise<{ meta: Meta; filter: object }> {
  let instance: FilterInstance;
  const message = new Cursor(host.payload);
  const meta = await createMeta("filter", load, (configured) => {
    instance = configured;
    const fields = instance.slots.map(declaration);
    return fields.some((field) => "required" in field) ? [...fields, REQUIRED_PATHS] : fields;
  });
  return { meta, filter: { judge: (batch: Uint8Array) => judge(instance, message, batch) } };
}

function declaration({ group, name, isOptional }: Slot): object {
  if (isPathGroup(group)) {
    return { payload: name, as: PATH_TYPES[group], ...(!isOptional && { required: true }) };
  }
  return {
    properties: { property: name },
    numbers: { property: name, as: "i64" },
    subscriptionProperties: { "subscription-property": name },
    consumerProperties: { "consumer-property": name },
    fields: { field: name.replace(/[A-Z]/g, "-$&").toLowerCase() },
  }[group];
}

function missing(): undefined {
  return undefined;
}

function judge({ slots, config, evaluate }: FilterInstance, message: Cursor, batch: Uint8Array): Uint8Array {
  const { rows, columns } = decode(batch, slots);
  slots.forEach((slot, index) => {
    message.setColumn(slot, columns[index] ?? missing);
  });
  const codes = new Uint8Array(rows).fill(REJECT);
  const delays: number[] = [];
  for (let row = 0; row < rows && !unsupportedUse.error; row++) {
    message.row = row;
    try {
      const result = evaluate(message, config);
      if (message.failedRead) throw message.failedRead;
      if (result === false) continue;
      if (result === true) {
        codes[row] = ACCEPT;
      } else {
        delays.push(toReschedule(result).delayMs);
        codes[row] = RESCHEDULE;
      }
    } catch (error) {
      acknowledge(error);
      reportFailure(error);
      message.failedRead = undefined;
      codes[row] = FAILED;
    }
  }
  reporting(checkUnsupportedUse);
  if (delays.length === 0) return codes;
  const response = new Uint8Array(rows + 4 * delays.length);
  response.set(codes);
  response.set(new Uint8Array(Uint32Array.from(delays).buffer), rows);
  return response;
}
