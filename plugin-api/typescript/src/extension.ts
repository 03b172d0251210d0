/** What filters and listers have in common: a class name, a version and a configuration. */

import { type ConfigOf, type Settings, toSchema, withDefaults } from "./config.ts";

export interface Options<S extends Settings, C> {
  /** The class name, such as `com.example.LateFlights`. */
  class: string;
  /** Free text. The default is `0.1.0`. */
  version?: string;
  config?: S;
  /** Runs once per instance. Its result replaces the configuration, and an exception refuses it. */
  setup?: (config: ConfigOf<S>) => C;
}

export interface Extension<Config, Instance> {
  readonly kind: "filter" | "lister";
  /** The result of `describe` in weir.wit. */
  readonly description: string;
  instantiate(config: Partial<Config>): Instance;
}

export function defineExtension<S extends Settings, C, Instance>(
  kind: "filter" | "lister",
  options: Options<S, C>,
  instantiate: (config: C) => Instance,
): Extension<ConfigOf<S>, Instance> {
  const { version = "0.1.0", setup = (config) => config as C } = options;
  const root = { properties: options.config ?? {} };
  const description = {
    class: options.class,
    kinds: [kind],
    version,
    contract: "1.0",
    schema: toSchema(root),
  };
  return {
    kind,
    description: JSON.stringify(description),
    instantiate: (config) => instantiate(setup(withDefaults(root, "config", config) as ConfigOf<S>)),
  };
}

/** Names the type of a value for an error message. */
export function typeName(value: unknown): string {
  if (value instanceof Promise) return "a promise (the function must not be async)";
  if (Array.isArray(value)) return "an array";
  return value === undefined || value === null ? String(value) : `a value of type ${typeof value}`;
}
