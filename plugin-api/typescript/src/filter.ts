/** Filters: their declaration and their verdicts. */

import type { ConfigOf, Settings } from "./config.ts";
import { defineExtension, type Extension, type Options, typeName } from "./extension.ts";
import {
  DECODED_FIELDS,
  type DecodedField,
  type Field,
  FIELDS,
  type Group,
  GROUPS,
  isPathGroup,
  type Message,
  SCHEMA_FIELDS,
  type Slot,
} from "./message.ts";

const MAX_DELAY_MS = 2 ** 32 - 1;

class Reschedule {
  constructor(readonly delayMs: number) {}
}

/** `true` delivers the message, and `false` acknowledges it without delivery. See also {@link reschedule}. */
export type Verdict = boolean | Reschedule;

/** Evaluate the message again after a delay, which is clamped to between zero and 49 days. */
export function reschedule(delayMs: number): Verdict {
  const delay = Math.max(0, Math.min(Math.floor(delayMs), MAX_DELAY_MS));
  if (Number.isNaN(delay)) throw new RangeError("the delay must be a number of milliseconds");
  return new Reschedule(delay);
}

/** Checks a result that is not a boolean, so that a forgotten `return` does not reject the message. */
export function toReschedule(result: unknown): Reschedule {
  if (result instanceof Reschedule) return result;
  throw new TypeError(`the filter returned ${typeName(result)}; expected true, false or reschedule(ms)`);
}

export interface OptionalPath {
  readonly optional: string;
}

/** Marks a declared path that a message's schema may lack. Without the mark, such a message fails. */
export function optional(path: string): OptionalPath {
  return { optional: path };
}

type Paths<C> = Names<C, string | OptionalPath>;

type Names<C, Name = string> = readonly Name[] | ((config: NoInfer<C>) => readonly Name[]);

/** A filter can read only what is listed here. Each list may also be a function of the configuration. */
export interface FilterOptions<S extends Settings, C> extends Options<S, C> {
  /** Paths of the payload, such as `customer.tier`, which weir decodes. Another type there fails the message. */
  payloadTexts?: Paths<C>;
  /** Paths of 64-bit integers, for `payloadNumber` and `payloadBigInt`. */
  payloadNumbers?: Paths<C>;
  /** Paths of any numbers. */
  payloadFloats?: Paths<C>;
  payloadBools?: Paths<C>;
  /** Paths of any values, such as lists. */
  payloadValues?: Paths<C>;
  properties?: Names<C>;
  /** Properties that are read as integers. */
  numbers?: Names<C>;
  fields?: Names<C, Field | DecodedField>;
  subscriptionProperties?: Names<C>;
  consumerProperties?: Names<C>;
}

export interface FilterInstance {
  readonly slots: readonly Slot[];
  /** Is passed with each call, because a wrapper function would add to the cost of every message. */
  readonly config: unknown;
  readonly evaluate: (message: Message, config: unknown) => unknown;
}

export type Filter<Config = object> = Extension<Config, FilterInstance>;

/** Declares the project's filter, which must be the default export of `filter.ts`. */
export function defineFilter<const S extends Settings, C = ConfigOf<S>>(
  options: FilterOptions<S, C>,
  evaluate: (message: Message, config: NoInfer<C>) => Verdict,
): Filter<ConfigOf<S>> {
  const lists = GROUPS.map((group): ((config: C) => Slot[]) => {
    const names = options[group] ?? [];
    if (typeof names === "function") return (config) => toSlots(group, names(config));
    const slots = toSlots(group, names);
    return () => slots;
  });
  return defineExtension("filter", options, (config) => ({
    slots: lists.flatMap((list) => list(config)),
    config,
    evaluate: evaluate as FilterInstance["evaluate"],
  }));
}

function toSlots(group: Group, names: readonly (string | OptionalPath)[]): Slot[] {
  if (!Array.isArray(names)) throw new TypeError(`${group} must be an array, not ${typeName(names)}`);
  return [...new Set<string | OptionalPath>(names)].flatMap((name): Slot[] => {
    if (typeof name !== "string") {
      if (isPathGroup(group)) return [{ group, name: name.optional, isOptional: true }];
      throw new TypeError(`${group} must have only strings; only a payload path can be optional`);
    }
    if (group !== "fields") return [{ group, name }];
    const known: readonly string[] = [...FIELDS, ...DECODED_FIELDS];
    if (!known.includes(name)) {
      throw new RangeError(`unknown field "${name}"; expected one of ${known.join(", ")}`);
    }
    return (name === "schema" ? SCHEMA_FIELDS : [name]).map((part) => ({ group, name: part }));
  });
}
