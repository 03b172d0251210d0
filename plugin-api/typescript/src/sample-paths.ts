/** Payload paths in unit tests, where there is no host. They follow the cases in weir's `paths.tsv`. */

import type { PathGroup } from "./message.ts";

const MAX_NAMES = 32;
const MAX_DOUBLE_DIGITS = 17;

const STRING = String.raw`"(?:[^"\\]|\\.)*"`;
// The two forms of a name in a path.
const QUOTED = String.raw`\[[ \t\r\n]*(${STRING})\]`;
const PLAIN = String.raw`[^\p{White_Space}.[\]*"']+`;

/** What weir reads beyond standard JSON: names that are bare numbers, and Python's words for some doubles. */
const EXTENSIONS = new RegExp(String.raw`${STRING}|(-?\d[\d.eE+-]*)(?=\s*:)|(NaN|-?Infinity)`, "g");

/** The numbers that stand for those words while a payload is parsed. */
const STAND_INS: Record<string, string> = { NaN: "7e77777", Infinity: "8e88888", "-Infinity": "9e99999" };

/** A number as the payload spells it. */
class Digits {
  constructor(readonly text: string) {}

  get isLong(): boolean {
    return this.text.replace(/^[-0.]+|\.|e.*/gi, "").length > MAX_DOUBLE_DIGITS;
  }

  /** The integer whose digits weir keeps. It reads other numbers as doubles. */
  get whole(): string | undefined {
    return (this.isLong ? /^(-?\d+)(\.0+)?$/ : /^(-?\d+)$/).exec(this.text)?.[1];
  }

  get double(): number {
    const word = Object.keys(STAND_INS).find((name) => STAND_INS[name] === this.text);
    if (!word && !Number.isFinite(Number(this.text))) throw new RangeError(`${this.text} is out of range`);
    return Number(word ?? this.text);
  }

  asInteger(): number | bigint | undefined {
    const { whole, double } = this;
    if (whole !== undefined) return integerCell(BigInt(whole));
    return !this.isLong && Number.isSafeInteger(double) ? integerCell(BigInt(double)) : undefined;
  }

  asFloat(): number | undefined {
    const { whole, double } = this;
    if (whole === undefined || BigInt(whole) === BigInt(double)) return double;
    const shortest = double.toExponential().replace(/\.|e.*/g, "");
    return whole.replace(/0+$/, "") === shortest ? double : undefined;
  }
}

/** Returns the cell of an integer, or `undefined` if it has more than 64 bits. */
export function integerCell(value: bigint): number | bigint | undefined {
  if (Number.isSafeInteger(Number(value))) return Number(value);
  return BigInt.asIntN(64, value) === value ? value : undefined;
}

function wellFormed(text: string): string {
  if (!text.isWellFormed()) throw new SyntaxError(`${JSON.stringify(text)} has a lone surrogate`);
  return text;
}

function namesOf(path: string): string[] {
  const steps = [...path.matchAll(new RegExp(`${QUOTED}|${PLAIN}`, "gu"))];
  const isWhole = new RegExp(`^(${QUOTED}|${PLAIN})(${QUOTED}|\\.${PLAIN})*$`, "u").test(path);
  if (!isWhole || steps.length > MAX_NAMES || steps.some(([step]) => step === "$")) {
    throw new SyntaxError(`invalid path ${path}`);
  }
  try {
    return steps.map(([step, quoted]) => (quoted ? wellFormed(JSON.parse(quoted) as string) : step));
  } catch (cause) {
    throw new SyntaxError(`invalid path ${path}`, { cause });
  }
}

function parse(document: Uint8Array): unknown {
  const text = new TextDecoder("utf-8", { fatal: true }).decode(document);
  const standard = text.replace(EXTENSIONS, (token, name?: string, word?: string) => {
    if (name) return `"${name}"`;
    return word ? ` ${STAND_INS[word] as string} ` : token;
  });
  return JSON.parse(standard, (_name, value: unknown, context?: { source: string }) =>
    typeof value === "number" && context ? new Digits(context.source) : value,
  );
}

function toJson(value: unknown): string {
  if (value instanceof Digits) {
    return Number.isFinite(value.double) ? value.text : `"${String(value.double)}"`;
  }
  if (typeof value === "string") return JSON.stringify(wellFormed(value));
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map(toJson).join()}]`;
  const members = Object.entries(value).map((member) => member.map(toJson).join(":"));
  return `{${members.join()}}`;
}

/** Returns the cell of a path in a JSON document. Throws where weir would fail the message. */
export function cellAt(path: string, group: PathGroup, document: Uint8Array): unknown {
  const names = namesOf(path);
  let value = parse(document);
  for (const name of names) {
    if (typeof value !== "object" || Array.isArray(value) || value instanceof Digits) {
      throw new TypeError(`${path} does not lead through objects`);
    }
    value = value && Object.hasOwn(value, name) ? (value as Record<string, unknown>)[name] : null;
  }
  if (value === null) return undefined;
  const cell = {
    payloadTexts: () => (typeof value === "string" ? wellFormed(value) : undefined),
    payloadNumbers: () => (value instanceof Digits ? value.asInteger() : undefined),
    payloadFloats: () => (value instanceof Digits ? value.asFloat() : undefined),
    payloadBools: () => (typeof value === "boolean" ? value : undefined),
    payloadValues: () => toJson(value),
  }[group]();
  if (cell === undefined)
    throw new TypeError(`${path} is ${toJson(value)}, which ${group} cannot hold exactly`);
  return cell;
}
