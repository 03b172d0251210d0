// Charts of rates and shares. The drawings stretch to fit, so their labels are HTML.

import { h, svg } from "../lib/dom.js";
import { compact, percent, time } from "../lib/format.js";
import { recent } from "../lib/rates.js";

/** @typedef {import("../lib/rates.js").Sample} Sample */

export const SERIES = /** @type {const} */ ([
  { name: "accepted", label: "Accepted", tone: "good" },
  { name: "rejected", label: "Rejected", tone: "info" },
  { name: "failed", label: "Failed", tone: "bad" },
]);
const MIN_SPAN_MS = 20_000;

/** A drawing of 100 by 100 units.
 * @param {string} style
 * @param {Child[]} shapes */
export const drawing = (style, ...shapes) =>
  svg(
    "svg",
    { class: style, viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    shapes,
  );

/** Fits axes to the samples. The top of the rate axis is four round steps.
 * @param {Sample[]} samples
 * @param {readonly typeof SERIES[number][]} series */
function plot(samples, series) {
  const end = samples.at(-1)?.at ?? Date.now();
  const span = Math.max(MIN_SPAN_MS, end - (samples[0]?.at ?? end));
  const step = Math.max(1, ...samples.flatMap((sample) => series.map(({ name }) => sample[name] / 3.8)));
  const unit = 10 ** Math.floor(Math.log10(step));
  const top = 4 * unit * ([1, 1.5, 2, 3, 5].find((factor) => factor * unit >= step) ?? 10);
  const x = (/** @type {Sample} */ sample) => 100 - (100 * (end - sample.at)) / span;
  const curves =
    samples.length > 0 &&
    series.map(({ name, tone }) => {
      const line = `M${samples.map((sample) => `${x(sample)} ${100 - (100 * sample[name]) / top}`).join("L")}`;
      return svg(
        "g",
        tone,
        svg("path", { class: "area", d: `${line}V100H${x(samples[0])}z` }),
        svg("path", { class: "line", d: line }),
      );
    });
  return { end, span, top, x, curves };
}

/** @param {Sample[]} samples
 * @param {typeof SERIES[number]} series */
export const sparkline = (samples, series) => drawing("sparkline", plot(samples, [series]).curves);

/** @param {Sample[]} samples */
export function rateChart(samples) {
  const { end, span, top, x, curves } = plot(samples, SERIES);
  const describe = (/** @type {Sample} */ sample) =>
    [time(sample.at), ...SERIES.map(({ name, label }) => `${label}: ${compact(sample[name])}/s`)].join("\n");
  const tips = samples
    .slice(1)
    .map((sample, index) =>
      svg(
        "rect",
        { class: "tip", x: x(samples[index]), width: x(sample) - x(samples[index]), height: 100 },
        svg("title", "", describe(sample)),
      ),
    );
  return h(
    "div",
    { class: "chart", role: "img", "aria-label": "Messages per second over the last minutes" },
    h(
      "div",
      "y-axis",
      [4, 3, 2, 1, 0].map((step) => h("span", "", compact((top * step) / 4))),
    ),
    drawing(
      "plot",
      svg("path", { class: "grid", d: [0, 25, 50, 75, 100].map((y) => `M0 ${y}H100`).join("") }),
      curves,
      tips,
    ),
    h(
      "div",
      "x-axis",
      [1, 0.5, 0].map((back) => h("span", "", time(end - span * back))),
    ),
  );
}

/** @param {Tone} tone
 * @param {string} text */
export const legend = (tone, text) => h("span", `legend ${tone}`, text);

/** @param {number} part
 * @param {number} whole */
const share = (part, whole) =>
  whole
    ? h(
        "span",
        "share",
        h("progress", { max: whole, value: part, "aria-hidden": "true" }),
        h("span", "", percent(part, whole)),
      )
    : "–";

/** @param {string} key
 * @param {Pick<Counts, "messages" | "accepted">} total */
export function recentShare(key, total) {
  const { messages, accepted } = recent(key, total);
  return messages > 0 ? share(accepted, messages) : "–";
}
