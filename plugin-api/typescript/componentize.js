// Embeds a bundle in QuickJS. `weir build` runs this as `node componentize.js TOOLS KIND BUNDLE WIT OUTPUT`.

import { readFile, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";

const [tools = "", kind = "", bundle = "", witPath = "", output = ""] = process.argv.slice(2);

/** @type {(id: "componentize-qjs") => typeof import("componentize-qjs")} */
const requireTool = createRequire(join(tools, "package.json"));

try {
  const options = { jsSource: await readFile(bundle, "utf8"), witPath, world: `${kind}-guest`, sync: true };
  const { component } = await requireTool("componentize-qjs").componentize(options);
  await writeFile(output, component);
} catch (error) {
  const text = error instanceof Error ? error.message : String(error);
  console.error(text.replace(/^.*JavaScript module evaluation: Error: /s, "").trimEnd());
  process.exitCode = 1;
}
