// JSON that keeps 64-bit integers exact.

/** Parses JSON. A number that JavaScript would write differently, such as 1.0 or 2^53 + 1, becomes a raw JSON value,
 * which `JSON.stringify` writes back unchanged.
 * @param {string} text */
export function parse(text) {
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const revive = (_key, value, context) =>
    context && typeof value === "number" && String(value) !== context.source
      ? JSON.rawJSON(context.source)
      : value;
  return JSON.parse(text, revive);
}

/** @param {unknown} value */
export const pretty = (value) => JSON.stringify(value, null, 2) ?? "";

/** Returns a string as it is, and any other value as JSON.
 * @param {unknown} value */
export const plain = (value) => (typeof value === "string" ? value : (JSON.stringify(value) ?? ""));

/** @param {unknown} value
 * @returns {value is Record<string, unknown>} */
export const isObject = (value) =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !JSON.isRawJSON(value);

/** Compares two values as JSON, whatever the order of their keys.
 * @param {unknown} a
 * @param {unknown} b */
export function isSameJson(a, b) {
  /** @type {(key: string, value: unknown) => unknown} */
  const sort = (_key, value) =>
    isObject(value)
      ? Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)))
      : value;
  return JSON.stringify(a, sort) === JSON.stringify(b, sort);
}
