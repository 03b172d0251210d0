/**
 * Detects uses of the globals of Node.js that the sandbox lacks.
 *
 * They stay undefined, so that a library that tests `typeof Buffer` still takes its portable path. A use is noticed
 * when QuickJS asks for the stack trace of the resulting error.
 */

import { recordUse, unavailable } from "./unsupported.ts";

/** Matches names without spelling `URL` or the cloning function, whose mention would add their libraries. */
const NODE_GLOBAL = new RegExp(
  `^(${[
    "Atomics|Blob|Buffer|File|FormData|Headers|Request|Response|Temporal|WebAssembly|WebSocket|fetch|global|process",
    "(Subtle)?Crypto|CryptoKey|crypto|[Nn]avigator|(set|clear)(Immediate|Interval|Timeout)|structured.*",
    "(Abort|Broadcast|Message)(Channel|Controller|Port|Signal)|(Close|Custom|Error|Message)?Event|EventTarget",
    "(UR[L]|Performance|(Readable|Transform|Writable)(Byte)?Stream).*|.*QueuingStrategy",
    "(Compression|Decompression|TextDecoder|TextEncoder)Stream",
  ].join("|")})$`,
);

type StackFormatter = (error: unknown, sites: NodeJS.CallSite[]) => unknown;

function isMissing(name: string): boolean {
  return NODE_GLOBAL.test(name) && !(name in globalThis);
}

/** Returns the feature whose absence caused an error at this line of the bundle. */
function missingFeature(error: Error, line: number): string | undefined {
  if (error instanceof ReferenceError) {
    const name = /^(\w+) is not defined$/.exec(error.message)?.[1];
    return name && isMissing(name) ? name : undefined;
  }
  if (error instanceof TypeError) return WEIR_GLOBAL_READS[line]?.find(isMissing);
  // esbuild leaves a `require` inside `try` unresolved.
  return /^Dynamic (require of ".*") is not supported$/.exec(error.message)?.[1];
}

/** Formats a stack as QuickJS does. */
function formatStack(sites: NodeJS.CallSite[]): string {
  let stack = "";
  for (const site of sites) {
    const location = site.isNative()
      ? "native"
      : [site.getFileName(), site.getLineNumber(), site.getColumnNumber()].join(":");
    stack += `    at ${site.getFunctionName() || "<anonymous>"} (${location})\n`;
  }
  return stack;
}

export function watchMissingGlobals(): void {
  const hooks = Error as { prepareStackTrace: StackFormatter | undefined };
  hooks.prepareStackTrace = (error, sites) => {
    const stack = formatStack(sites);
    const feature = error instanceof Error && missingFeature(error, sites[0]?.getLineNumber() ?? 0);
    if (feature) {
      error.message = unavailable(feature);
      recordUse(error, stack);
    }
    return hooks.prepareStackTrace ? hooks.prepareStackTrace(error, sites) : stack;
  };
  // QuickJS keeps the hook. The property now holds a library's own, which therefore cannot replace it.
  Object.defineProperty(Error, "prepareStackTrace", { value: undefined, writable: true, configurable: true });
}
