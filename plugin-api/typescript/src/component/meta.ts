/** The interface `meta` of weir.wit. */

import * as host from "weir:extension/host@1.0.0";

import type { Extension } from "../extension.ts";
import { parseExact } from "../json.ts";
import { connectTables } from "../table.ts";
import { watchTopLevel } from "./build-time.ts";
import { describeError } from "./format.ts";
import { connect, reporting } from "./log.ts";
import { runTopLevel } from "./top-level.ts";

/** Evaluates the author's module. */
export type Load<Instance> = () => Promise<{ default?: Extension<object, Instance> }>;

export interface Meta {
  describe(): string;
  configure(config: string): string;
}

/** Loads the extension during the build. `configured` receives the instance, and returns its field list. */
export async function createMeta<Instance>(
  kind: "filter" | "lister",
  load: Load<Instance>,
  configured: (instance: Instance) => object[],
): Promise<Meta> {
  try {
    const extension = (await watchTopLevel(() => runTopLevel(load))).default;
    if (extension?.kind !== kind) {
      const define = kind === "filter" ? "defineFilter" : "defineLister";
      throw new TypeError(`${kind}.ts must contain \`export default ${define}(...)\``);
    }
    return {
      describe: () => extension.description,
      configure(config) {
        connect();
        return reporting(() => {
          connectTables(host);
          return JSON.stringify(configured(extension.instantiate(parseExact(config) as object)));
        });
      },
    };
  } catch (error) {
    // The build prints the stack too, whose lines would be those of the bundle.
    throw Object.assign(new Error(describeError(error).trace), { stack: "" });
  }
}
