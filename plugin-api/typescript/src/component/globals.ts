/** Standard globals that QuickJS lacks. This module is evaluated first. */

import { format } from "./format.ts";
import { LEVELS, log } from "./log.ts";
import { TextDecoder, TextEncoder } from "./utf8.ts";

const console: Record<string, (...values: unknown[]) => void> = {};
for (const [name, level] of Object.entries({ ...LEVELS, log: LEVELS.info })) {
  console[name] = (...values) => {
    log(level, format(values));
  };
}

Object.assign(globalThis, { console, TextDecoder, TextEncoder });

// The default of 10 may end inside a library, before the author's frame.
Error.stackTraceLimit = 32;
