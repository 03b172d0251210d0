/** UTF-8 for QuickJS, which has no `TextDecoder`. Built-in functions do the work, because loops are slow. */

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

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError(`TextDecoder supports only UTF-8, not ${label}`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(input: ArrayBufferView | ArrayBuffer = new Uint8Array(), options?: { stream?: boolean }): string {
    if (options?.stream) throw new RangeError("TextDecoder does not support streaming");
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

  encode(text = ""): Uint8Array {
    return Uint8Array.fromBase64(btoa(unescape(encodeURIComponent(text.toWellFormed()))));
  }
}
