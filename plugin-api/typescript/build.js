// Bundles the project in the current directory and turns it into a component. `weir build` runs this as
// `node build.js TOOLS KIND WIT OUTPUT`.

import { writeFile } from "node:fs/promises";
import { createRequire, SourceMap } from "node:module";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const [tools = "", kind = "", witPath = "", output = ""] = process.argv.slice(2);
const sdk = fileURLToPath(new URL("src", import.meta.url));

/** @type {{(id: "esbuild"): typeof import("esbuild"), (id: "componentize-qjs"): typeof import("componentize-qjs")}} */
const requireTool = createRequire(join(tools, "package.json"));

/** @returns {Promise<string>} One module, whose first line defines `WEIR_SOURCE_LINES`. */
async function bundle() {
  // The author's module is loaded by a call, so that the SDK can report where it throws.
  const contents = `
    import "weir/component/globals";
    import { start } from "weir/component/${kind}";
    export const { meta, ${kind} } = start(() => require("./${kind}.ts"));`;
  const { outputFiles } = await requireTool("esbuild").build({
    stdin: { contents, resolveDir: process.cwd(), sourcefile: ".weir/entry.js" },
    alias: { weir: sdk },
    external: ["weir:extension/*"],
    bundle: true,
    format: "esm",
    target: "es2023",
    sourcemap: "external",
    outfile: "bundle.js",
    write: false,
    logLevel: "silent",
  });
  const [code = "", map = ""] = [".js", ".map"].map(
    (suffix) => outputFiles.find((file) => file.path.endsWith(suffix))?.text,
  );
  return `const WEIR_SOURCE_LINES = ${JSON.stringify(sourceLines(code, map))};\n${code}`;
}

/**
 * Reduces a source map to lines, so that the component needs no decoder.
 *
 * @param {string} code
 * @param {string} json
 * @returns {typeof WEIR_SOURCE_LINES}
 */
function sourceLines(code, json) {
  /** @type {(json: string) => import("node:module").SourceMapPayload} */
  const parse = JSON.parse;
  const map = new SourceMap(parse(json));
  const files = map.payload.sources;
  const lines = code.split("\n").map((text, line) => {
    const spans = [];
    let previous = "";
    for (const { index } of text.matchAll(/[\w$]+/g)) {
      const entry = map.findEntry(line, index);
      if (!("originalSource" in entry) || entry.generatedLine !== line) continue;
      const location = [files.indexOf(entry.originalSource), entry.originalLine + 1].join();
      if (location !== previous) spans.push([spans.length === 0 ? 0 : index + 1, location].join());
      previous = location;
    }
    return spans.join(" ");
  });
  return { files, lines: ["", ...lines] };
}

try {
  const options = { jsSource: await bundle(), witPath, world: `${kind}-guest`, sync: true };
  const { component } = await requireTool("componentize-qjs").componentize(options);
  await writeFile(output, component);
} catch (error) {
  const text = error instanceof Error ? error.message : String(error);
  console.error(text.replace(/^.*JavaScript module evaluation: Error: /s, "").trimEnd());
  if (text.includes("Could not resolve")) {
    console.error("Install packages with `npm install`. An extension cannot use the modules of Node.js.");
  }
  process.exitCode = 1;
}
