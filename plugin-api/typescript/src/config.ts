/** Configuration: one JSON Schema for each setting gives its type, its default and its validation. */

/** The JSON Schema of a setting. It is required unless it has a `default` or is `optional`. */
export interface Setting {
  readonly type?: "string" | "integer" | "number" | "boolean" | "array" | "object";
  readonly description?: string;
  readonly default?: unknown;
  readonly optional?: boolean;
  readonly enum?: readonly unknown[];
  readonly items?: Setting;
  readonly properties?: Settings;
  readonly additionalProperties?: Setting;
  /** Other keywords, such as `minimum`, are passed on. */
  readonly [keyword: string]: unknown;
}

export type Settings = Readonly<Record<string, Setting>>;

interface Scalars {
  string: string;
  integer: number;
  number: number;
  boolean: boolean;
}

type ValueOf<S> = S extends { enum: readonly (infer Value)[] }
  ? Value
  : S extends { type: keyof Scalars }
    ? Scalars[S["type"]]
    : S extends { items: infer Item }
      ? readonly ValueOf<Item>[]
      : S extends { properties: infer Members }
        ? ConfigOf<Members>
        : S extends { additionalProperties: infer Value }
          ? Readonly<Record<string, ValueOf<Value>>>
          : unknown;

/** The type of the configuration that `S` describes, with defaults applied. */
export type ConfigOf<S> = {
  readonly [Name in keyof S]: ValueOf<S[Name]> | (S[Name] extends { optional: true } ? undefined : never);
};

function mapValues<T, U>(object: Record<string, T>, map: (value: T, name: string) => U): Record<string, U> {
  return Object.fromEntries(Object.entries(object).map(([name, value]) => [name, map(value, name)]));
}

function isRequired(setting: Setting): boolean {
  return setting.default === undefined && !setting.optional;
}

/** Returns the standard JSON Schema, against which the host validates. */
export function toSchema(setting: Setting): object {
  const { items, properties, additionalProperties } = setting;
  const members = properties && {
    type: "object",
    properties: mapValues(properties, memberSchema),
    required: Object.entries(properties).flatMap(([name, member]) => (isRequired(member) ? [name] : [])),
    additionalProperties: false,
  };
  return {
    ...setting,
    optional: undefined,
    ...members,
    ...(items && { type: "array", items: toSchema(items) }),
    ...(additionalProperties && { type: "object", additionalProperties: toSchema(additionalProperties) }),
  };
}

function memberSchema(member: unknown, name: string): object {
  if (typeof member !== "object" || member === null || Array.isArray(member)) {
    throw new TypeError(`the setting ${name} must be a schema, such as { type: "integer", default: 5 }`);
  }
  return toSchema(member as Setting);
}

/** Fills in the defaults of a valid value, at every depth. */
export function withDefaults(setting: Setting, name: string, value: unknown = setting.default): unknown {
  const { items, properties = {}, additionalProperties = { optional: true } } = setting;
  if (value === undefined && isRequired(setting)) throw new TypeError(`${name} is required`);
  if (typeof value === "bigint" && setting.type === "integer") {
    throw new RangeError(`${name} is beyond 2^53, so a number would round it: make the setting a string`);
  }
  if (typeof value === "bigint" && setting.type === "number") return Number(value);
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map((item) => withDefaults(items ?? {}, name, item));
  const members: Record<string, unknown> = { ...mapValues(properties, () => undefined), ...value };
  return mapValues(members, (member, key) =>
    withDefaults(properties[key] ?? additionalProperties, `${name}.${key}`, member),
  );
}
