// Numbers, times and names as text.

const EXACT = new Intl.NumberFormat("en");
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? "–" : EXACT.format(value));

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/** @param {number} value
 * @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Shows 0% and 100% only if they are exact.
 * @param {number} part
 * @param {number} whole */
export function percent(part, whole) {
  if (!whole) return "–";
  const share = Number(((100 * part) / whole).toFixed(1));
  if (share === 0 && part > 0) return "<0.1%";
  return share === 100 && part < whole ? ">99.9%" : `${share}%`;
}

/** @param {number} base
 * @param {string[]} units
 * @returns {(value: number) => string} */
const scaled = (base, units) => (value) => {
  const power = Math.max(
    0,
    units.findLastIndex((_, index) => value >= base ** index),
  );
  return `${Number((value / base ** power).toFixed(1))} ${units[power]}`;
};

export const bytes = scaled(1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
export const nanos = scaled(1000, ["ns", "µs", "ms", "s"]);

/** @param {number | null | undefined} value */
export const micros = (value) => (value ? nanos(value * 1000) : "–");

/** Local time, with the date unless it is today.
 * @param {number} millis */
export function time(millis) {
  // A producer can send any 64-bit number as a time.
  const date = new Date(Number.isFinite(millis) ? millis : NaN);
  if (Number.isNaN(date.getTime())) return JSON.stringify(millis);
  const isToday = date.toDateString() === new Date().toDateString();
  return date.toLocaleString("en-GB", { dateStyle: isToday ? undefined : "medium", timeStyle: "medium" });
}

/** @param {Build} build */
export const buildLabel = ({ version, sha256 }) => [version, sha256.slice(0, 8)].filter(Boolean).join("+");

/** Expands a short topic name as Pulsar does.
 * @param {string} name */
export const fullTopic = (name) =>
  name.includes("://") ? name : `persistent://${name.includes("/") ? "" : "public/default/"}${name}`;

/** @param {string} name */
export const shortTopic = (name) => name.replace(/^persistent:\/\//, "");

/** @param {string} name */
export function splitTopic(name) {
  const parts = fullTopic(name).split("/");
  return { namespace: parts.slice(2, 4).join("/"), local: parts.slice(4).join("/") };
}

/** @param {unknown} error */
export const reasonOf = (error) => (error instanceof Error ? error.message : String(error));
