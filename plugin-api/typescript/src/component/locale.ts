/** `Intl` and the methods that depend on it. QuickJS ignores their locales, options and time zones. */

import { defineMethods } from "./patch.ts";
import { unsupported } from "./unsupported.ts";

/** Printable ASCII without capitals, in the order of Unicode's root collation, which English uses. */
const COLLATION = " _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";
const PRINTABLE_ASCII = /^[ -~]*$/;

const DATE_REMEDY = "use toISOString or the getUTC methods, and the package moment-timezone for time zones";

const INTL_CLASSES = [
  "Collator",
  "DateTimeFormat",
  "DisplayNames",
  "DurationFormat",
  "ListFormat",
  "Locale",
  "NumberFormat",
  "PluralRules",
  "RelativeTimeFormat",
  "Segmenter",
];

function isEnglish(locale: unknown): boolean {
  return locale === undefined || (typeof locale === "string" && /^en(-[A-Z]{2})?$/.test(locale));
}

function compareAscii(left: string, right: string): number {
  const [a, b] = [left.toLowerCase(), right.toLowerCase()];
  // Case only breaks ties, and small letters come first.
  if (a === b) return left < right ? 1 : -1;
  let at = 0;
  while (a[at] === b[at]) at++;
  if (at === a.length || at === b.length) return Math.sign(a.length - b.length);
  return Math.sign(COLLATION.indexOf(a.charAt(at)) - COLLATION.indexOf(b.charAt(at)));
}

function localeCompare(this: unknown, other: unknown, locale?: unknown, options?: unknown): number {
  const [left, right] = [String(this), String(other)];
  if (left === right) return 0;
  if (!isEnglish(locale) || options !== undefined || !PRINTABLE_ASCII.test(left + right)) {
    unsupported("localeCompare with a locale, options or text beyond ASCII", "compare with < and >");
  }
  return compareAscii(left, right);
}

function caseMapping(plain: "toLowerCase" | "toUpperCase") {
  return function (this: unknown, locale?: unknown): string {
    if (!isEnglish(locale)) unsupported("Case mapping for a locale", `use ${plain}`);
    return String(this)[plain]();
  };
}

/** Creating an object succeeds, because modules do that at the top level. Every use of it fails. */
function intlClass(name: string): object {
  const fail = () => unsupported(`Intl.${name}`, name === "DateTimeFormat" ? DATE_REMEDY : undefined);
  const create = function () {
    return new Proxy({}, { get: fail, has: fail });
  };
  return Object.assign(create, { supportedLocalesOf: fail });
}

export function guardLocales(): void {
  const failing = (name: string, remedy: string) => ({ [name]: () => unsupported(name, remedy) });
  for (const name of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString", "toTemporalInstant"]) {
    defineMethods(Date.prototype, failing(name, DATE_REMEDY));
  }
  // Arrays call the method of their elements.
  for (const prototype of [Number.prototype, BigInt.prototype]) {
    defineMethods(prototype, failing("toLocaleString", "use toString or toFixed"));
  }
  defineMethods(String.prototype, {
    localeCompare,
    toLocaleLowerCase: caseMapping("toLowerCase"),
    toLocaleUpperCase: caseMapping("toUpperCase"),
  });

  const Intl = {};
  for (const name of INTL_CLASSES) defineMethods(Intl, { [name]: intlClass(name) });
  for (const name of ["getCanonicalLocales", "supportedValuesOf"]) {
    defineMethods(Intl, { [name]: () => unsupported(`Intl.${name}`) });
  }
  defineMethods(globalThis, { Intl });
}
