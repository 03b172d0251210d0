// Recent message rates, derived from the counters of successive overviews. They are kept across views.

/** @typedef {Record<"at" | "accepted" | "rejected" | "failed", number>} Sample */

const HISTORY_MS = 300_000;
const MIN_STEP_MS = 1500;

export class Rates {
  /** Messages per second, oldest first.
   * @type {Sample[]} */
  samples = [];
  /** @type {Overview | undefined} */
  #previous;

  /** @param {Overview} now */
  record(now) {
    const before = this.#previous;
    if (before && Math.abs(now.at - before.at) < MIN_STEP_MS) return;
    this.#previous = now;
    // The counters start again from zero when weir restarts.
    if (!before || now.at < before.at || now.counts.messages < before.counts.messages) return;
    const rate = (/** @type {keyof Counts} */ name) =>
      (1000 * Math.max(0, now.counts[name] - before.counts[name])) / (now.at - before.at);
    this.samples = this.samples.filter(({ at }) => at >= now.at - HISTORY_MS && at < now.at);
    this.samples.push({
      at: now.at,
      accepted: rate("accepted"),
      rejected: rate("rejected"),
      failed: rate("failed"),
    });
    // A line needs two points, and the rate holds for the whole interval.
    if (this.samples.length === 1)
      this.samples.unshift({ ...this.samples[0], at: Math.max(before.at, now.at - HISTORY_MS) });
  }
}

/** @typedef {Pick<Counts, "messages" | "accepted">} Passed */

const MIN_RECENT_MESSAGES = 100;
/** @type {Map<string, { at: number, marks: Passed[] }>} */
const totals = new Map();

/** Returns the last hundred messages or more, as far as this page has seen a total grow by them.
 * @param {string} key
 * @param {Passed} now */
export function recent(key, { messages, accepted }) {
  const known = totals.get(key);
  // The totals start again when weir restarts, or when another instance answers.
  const isUsable = known && Date.now() - known.at < HISTORY_MS && known.marks[1].messages <= messages;
  const now = { messages, accepted };
  const [older, newer] = isUsable ? known.marks : [now, now];
  const marks = messages - newer.messages >= MIN_RECENT_MESSAGES ? [newer, now] : [older, newer];
  totals.set(key, { at: Date.now(), marks });
  return { messages: messages - marks[0].messages, accepted: accepted - marks[0].accepted };
}
