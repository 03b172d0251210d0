/** The host's log. */

import * as host from "weir:extension/host@1.0.0";

import { describeError } from "./format.ts";
import { checkUnsupportedUse } from "./unsupported.ts";

export const LEVELS = { trace: 0, debug: 1, info: 2, warn: 3, error: 4 } as const;

/** A warning that says why a message has failed. */
const REASON_LEVEL = 131;

const MAX_LINE_LENGTH = 4096;

/** Lines from top-level code, which runs during the build, when there is no host. */
let pending: [number, string][] | undefined = [];

export function log(level: number, text: string): void {
  if (pending) pending.push([level, text]);
  else host.log(level, text.slice(0, MAX_LINE_LENGTH).toWellFormed());
}

/** Starts to use the host. */
export function connect(): void {
  const lines = pending ?? [];
  pending = undefined;
  for (const line of lines) log(...line);
}

/** Logs why a message failed. */
export function reportFailure(error: unknown): void {
  const { details, summary } = describeError(error);
  if (details) log(LEVELS.warn, `Stack trace:\n${details}`);
  log(REASON_LEVEL, summary);
}

/** Runs the body of an export. The bindings return an exception's message as the export's error. */
export function reporting<T>(body: () => T): T {
  try {
    const result = body();
    checkUnsupportedUse();
    return result;
  } catch (error) {
    const { trace, summary } = describeError(error);
    log(LEVELS.warn, trace);
    throw new Error(summary.toWellFormed(), { cause: error });
  }
}
