// Bundles the project in the current directory. `weir build` runs this as `node bundle.js TOOLS KIND LIBRARIES OUTPUT`.

import { writeFile } from "node:fs/promises";
import { createRequire, SourceMap } from "node:module";
import { join } from "node:path";

const [tools = "", kind = "", libraries = "", output = ""] = process.argv.slice(2);
const sdk = join(import.meta.dirname, "src");

/** @type {(id: "esbuild") => typeof import("esbuild")} */
const requireTool = createRequire(join(tools, "package.json"));
const esbuild = requireTool("esbuild");

const OPTIONS = /** @type {const} */ ({ bundle: true, target: "es2025", write: false, logLevel: "silent" });

/** Globals that come from libraries. These are large, so a component has only those that its code mentions. */
const LIBRARY_GLOBALS = [
  {
    mention: /\bURL(SearchParams)?\b/,
    source: `const { URL, URLSearchParams } = require("whatwg-url");
      Object.assign(globalThis, { URL, URLSearchParams });`,
  },
  {
    mention: /\bstructuredClone\b/,
    source: `require("core-js/modules/web.structured-clone.js");`,
  },
];

/** @returns {Promise<string>} One module, whose first line defines the constants of environment.d.ts. */
async function bundle() {
  // The author's module is loaded by a call, so that the SDK can report where it throws.
  const contents = `
    import "weir/component/globals";
    import { start } from "weir/component/${kind}";
    export const { meta, ${kind} } = await start(() => import("./${kind}.ts"));`;
  const { outputFiles } = await esbuild.build({
    ...OPTIONS,
    stdin: { contents, resolveDir: process.cwd(), sourcefile: ".weir/entry.js" },
    alias: { weir: sdk },
    external: ["weir:extension/*"],
    format: "esm",
    sourcemap: "external",
    outfile: "bundle.js",
  });
  const [code = "", map = ""] = [".js", ".map"].map(
    (suffix) => outputFiles.find((file) => file.path.endsWith(suffix))?.text,
  );
  const constants = [
    `const WEIR_SOURCE_LINES = ${JSON.stringify(sourceLines(code, map))};`,
    `const WEIR_GLOBAL_READS = ${JSON.stringify(globalReads(code))};`,
  ];
  // The libraries come last, so that they shift no line.
  return `${constants.join(" ")}\n${code}\nfunction weirDefineLibraryGlobals() {\n${await libraryGlobals(code)}}\n`;
}

/**
 * @param {string} code
 * @returns {Promise<string>} A script that defines the globals that `code` mentions.
 */
async function libraryGlobals(code) {
  const sources = LIBRARY_GLOBALS.filter(({ mention }) => mention.test(code)).map(({ source }) => source);
  const { outputFiles } = await esbuild.build({
    ...OPTIONS,
    stdin: { contents: sources.map((source) => `{${source}}`).join("\n"), resolveDir: libraries },
    absWorkingDir: libraries,
    // The variant of @exodus/bytes for browsers needs a TextDecoder for Latin-1.
    platform: "neutral",
    mainFields: ["main"],
    format: "iife",
    // `URL` uses only UTF-8, so it needs no tables of multi-byte encodings.
    alias: { "@exodus/bytes/encoding.js": "@exodus/bytes/encoding-lite.js" },
    minifyWhitespace: true,
    minifySyntax: true,
  });
  return outputFiles[0]?.text ?? "";
}

/**
 * @param {string} code
 * @returns {typeof WEIR_GLOBAL_READS}
 */
function globalReads(code) {
  /** @type {typeof WEIR_GLOBAL_READS} */
  const reads = {};
  code.split("\n").forEach((text, index) => {
    for (const [, name = ""] of text.matchAll(/\bglobalThis\.(\w+)/g)) (reads[index + 2] ??= []).push(name);
  });
  return reads;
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
  return { files: files.map((file) => file ?? ""), lines: ["", ...lines] };
}

try {
  await writeFile(output, await bundle());
} catch (error) {
  const text = error instanceof Error ? error.message : String(error);
  console.error(text.trimEnd());
  if (text.includes("Could not resolve")) {
    console.error("Install packages with `npm install`. An extension cannot use the modules of Node.js.");
  }
  process.exitCode = 1;
}
