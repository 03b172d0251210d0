/** `console`, which writes to the host's log. */

import { format } from "./format.ts";
import { LEVELS, log } from "./log.ts";

type Method = (...values: unknown[]) => void;

const PRINTING = ["log", "dir", "dirxml", "table", "group", "groupCollapsed", "count", "timeLog", "timeEnd"];

/** Methods that print nothing in Node.js either. */
const SILENT = ["clear", "countReset", "groupEnd", "profile", "profileEnd", "time", "timeStamp"];

function printing(level: number): Method {
  return (...values) => {
    log(level, format(values));
  };
}

export function createConsole(): Record<string, Method> {
  const console: Record<string, Method> = {
    assert(condition, ...values) {
      if (!condition) log(LEVELS.warn, `Assertion failed: ${format(values)}`);
    },
  };
  for (const [name, level] of Object.entries(LEVELS)) console[name] = printing(level);
  for (const name of PRINTING) console[name] = printing(LEVELS.info);
  for (const name of SILENT) console[name] = () => undefined;
  return console;
}
