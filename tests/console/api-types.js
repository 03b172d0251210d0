// api-types.js WEIR: prints TypeScript types for the routes under /weir/v1, from the OpenAPI document that this binary serves.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

const PREFIX = "/weir/v1/";
const LISTENERS = ["pulsar", "admin", "rocketmq-name-server", "rocketmq-broker", "rocketmq-filter-server"];

async function fetchDocument(binary) {
  const home = mkdtempSync(join(tmpdir(), "weir-api-"));
  const args = ["serve", "--data", join(home, "data"), "--plugins", home];
  args.push(...LISTENERS.flatMap((name) => ["--set", `listen.${name}=127.0.0.1:0`]));
  const weir = spawn(binary, args, { stdio: ["ignore", "pipe", "ignore"] });
  const exit = once(weir, "exit");
  try {
    for await (const line of createInterface(weir.stdout)) {
      const url = /^admin +(\S+)/.exec(line)?.[1];
      if (url) return await (await fetch(`${url}/openapi.json`)).json();
    }
    throw new Error(`${binary} did not start`);
  } finally {
    weir.kill("SIGKILL");
    await exit;
    rmSync(home, { recursive: true });
  }
}

const field = (name, isRequired, type) => `${JSON.stringify(name)}${isRequired ? "" : "?"}: ${type};`;
const union = (types) => `(${types.join(" | ")})`;

function objectOf({ properties, required = [], additionalProperties = true }) {
  if (!properties) return `Record<string, ${typeOf(additionalProperties)}>`;
  // A response leaves out an optional field, and never sends it as null.
  const fields = Object.entries(properties).map(([name, it]) =>
    required.includes(name)
      ? field(name, true, typeOf(it))
      : field(name, false, `Exclude<${typeOf(it)}, null>`),
  );
  return `{ ${fields.join(" ")} }`;
}

function typeOf(schema = {}) {
  if (schema.$ref) return `Api.${schema.$ref.split("/").at(-1)}`;
  if (schema.const !== undefined || schema.enum)
    return union((schema.enum ?? [schema.const]).map((it) => JSON.stringify(it)));
  const alternatives = schema.oneOf ?? schema.anyOf;
  // Of several views of one thing, only the common fields are certain.
  if (alternatives?.every((it) => it.properties) && !schema.oneOf) {
    const required = alternatives[0].required.filter((name) =>
      alternatives.every((it) => it.required.includes(name)),
    );
    const fields = Object.entries(Object.assign({}, ...alternatives.map((it) => it.properties)));
    return `{ ${fields.map(([name, it]) => field(name, required.includes(name), typeOf(it))).join(" ")} }`;
  }
  if (alternatives)
    return union(alternatives.map(typeOf)) + (schema.properties ? ` & ${objectOf(schema)}` : "");
  if (Array.isArray(schema.type)) return union(schema.type.map((type) => typeOf({ ...schema, type })));
  if (schema.prefixItems) return `[${schema.prefixItems.map(typeOf).join(", ")}]`;
  if (schema.type === "array") return `${typeOf(schema.items)}[]`;
  if (schema.type === "object") return objectOf(schema);
  return schema.type === "integer" ? "number" : (schema.type ?? "unknown");
}

/** The console leaves out a parameter that is empty, zero or false, so it sends a zero as text. */
function parameter({ name, required, schema }) {
  const type = typeOf(schema) + (schema.type === "integer" ? " | string" : "");
  return field(name, required, required ? type : `${type} | null | false`);
}

function route({ parameters, responses }) {
  const content = responses[200]?.content ?? {};
  const schema = (content["application/json"] ?? content["application/x-ndjson"])?.schema;
  const params = parameters.filter((it) => it.in !== "header").map(parameter);
  return `{ params: ${params.length ? `{ ${params.join(" ")} }` : "Record<string, never>"}; response: ${schema ? typeOf(schema) : "null"} }`;
}

const { paths, components } = await fetchDocument(process.argv[2]);
// Only a request or a manifest names a filter by its class alone.
components.schemas.Filter = components.schemas.Filter.anyOf.find((it) => it.properties);
console.log("declare namespace Api {");
for (const [name, schema] of Object.entries(components.schemas))
  console.log(`type ${name} = ${typeOf(schema)};`);
console.log("}\ninterface Routes {");
for (const [path, methods] of Object.entries(paths).filter(([name]) => name.startsWith(PREFIX)))
  for (const [method, operation] of Object.entries(methods))
    console.log(field(`${method.toUpperCase()} ${path.slice(PREFIX.length)}`, true, route(operation)));
console.log("}");
