/** JSON whose large integers stay exact. */

/**
 * The only key of an object that stands for a `bigint` while the text is parsed. A reviver's `context.source` cannot
 * replace it, because in QuickJS that is wrong for a duplicate key.
 */
const BIGINT = "\u0000bigint";

const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;

function hasLargeNumber(value: unknown): boolean {
  if (typeof value === "number") return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return typeof value === "object" && value !== null && Object.values(value).some(hasLargeNumber);
}

/** Like `JSON.parse`, but an integer that a number would round becomes a `bigint`. */
export function parseExact(text: string): unknown {
  const parsed: unknown = JSON.parse(text);
  // Long digits are often a time or part of a string, and marking them is slow.
  if (!/\d{16}/.test(text) || !hasLargeNumber(parsed)) return parsed;
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token))
      ? JSON.stringify({ [BIGINT]: token })
      : token,
  );
  return JSON.parse(marked, (_key, value: unknown) => {
    const digits = (value as Partial<Record<string, unknown>> | null)?.[BIGINT];
    return typeof digits === "string" ? BigInt(digits) : value;
  });
}

/** Like `JSON.stringify`, but it writes a `bigint` as an integer. */
export function stringifyExact(value: unknown): string {
  // The project's `lib` may lack the type of this function.
  const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => unknown };
  return JSON.stringify(value, (_key, item: unknown) =>
    typeof item === "bigint" ? rawJSON(String(item)) : item,
  );
}
