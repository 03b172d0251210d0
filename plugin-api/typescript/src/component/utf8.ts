/** UTF-8 for QuickJS, which has no `TextDecoder`. Built-in functions do the work, because loops are slow. */

import { unsupported } from "./unsupported.ts";

const NON_ASCII = /[\x80-\xff]/;

/** A well-formed sequence, or the longest start of one, or any other byte that is not ASCII. */
const SEQUENCE = new RegExp(
  [
    "[\xc2-\xdf]_",
    "(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef]_)_?",
    "(?:\xf0[\x90-\xbf]|\xf4[\x80-\x8f]|[\xf1-\xf3]_)_{0,2}",
    "[\x80-\xff]",
  ]
    .join("|")
    .replaceAll("_", "[\x80-\xbf]"),
  "g",
);

/** Returns a string with one character per byte. */
export function toBinary(bytes: Uint8Array): string {
  return atob(bytes.toBase64());
}

export function isAscii(binary: string): boolean {
  return !NON_ASCII.test(binary);
}

/** Decodes a result of {@link toBinary}, or returns `undefined` if it is not UTF-8. */
export function decodeBinary(binary: string): string | undefined {
  try {
    return decodeURIComponent(escape(binary));
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}

function asBytes(input: ArrayBufferView | ArrayBuffer): Uint8Array {
  if (input instanceof Uint8Array) return input;
  if (ArrayBuffer.isView(input)) return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
  return new Uint8Array(input);
}

export class TextDecoder {
  readonly encoding = "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** Any other encoding, which fails when it is used, because modules create decoders at the top level. */
  readonly #label: string | undefined;

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    this.#label = /^utf-?8$/i.test(label) ? undefined : label;
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(input: ArrayBufferView | ArrayBuffer = new Uint8Array(), options?: { stream?: boolean }): string {
    if (this.#label !== undefined) unsupported(`The encoding ${this.#label}`, "TextDecoder reads only UTF-8");
    if (options?.stream) unsupported("Streaming with TextDecoder");
    const binary = toBinary(asBytes(input));
    if (isAscii(binary)) return binary;
    let text = decodeBinary(binary);
    if (text === undefined && this.fatal) throw new TypeError("the data is not valid UTF-8");
    text ??= binary.replace(SEQUENCE, (sequence) => decodeBinary(sequence) ?? "\ufffd");
    return !this.ignoreBOM && text.startsWith("\ufeff") ? text.slice(1) : text;
  }
}

export class TextEncoder {
  readonly encoding = "utf-8";

  encode(text: unknown = ""): Uint8Array {
    return Uint8Array.fromBase64(btoa(unescape(encodeURIComponent(String(text).toWellFormed()))));
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    const bytes = this.encode(text);
    let written = Math.min(bytes.length, target.length);
    // Only whole characters are written.
    while (((bytes[written] ?? 0) & 0xc0) === 0x80) written--;
    target.set(bytes.subarray(0, written));
    return { read: decodeBinary(toBinary(bytes.subarray(0, written)))?.length ?? 0, written };
  }
}
