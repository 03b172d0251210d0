/** Listers: their declaration, and the topic sets from which they build an answer. */

import type { ConfigOf, Settings } from "./config.ts";
import { defineExtension, type Extension, type Options, typeName } from "./extension.ts";
import { type Table, text } from "./table.ts";

const PAGE_SIZE = 1000;

/** A client's request to list topics. */
export interface Request {
  /** The namespace to list, as `tenant/namespace`. */
  readonly namespace: string;
  readonly mode: "PERSISTENT" | "NON_PERSISTENT" | "ALL";
  /** The properties that the client sent. They are untrusted. */
  readonly properties: Readonly<Record<string, string | undefined>>;
  /** The client's authenticated role, unless authentication is off. */
  readonly role?: string;
}

/** The resource `set` of weir.wit. */
export interface Handle {
  intersect(other: Handle): Handle;
  unite(other: Handle): Handle;
  without(other: Handle): Handle;
}

/** The interface `topics` of weir.wit. */
export interface Host {
  all(): Handle;
  withProperty(key: string, value: string): Handle;
  matching(pattern: string): Handle;
  named(names: Uint8Array): Handle;
  names(of: Handle, start: number, limit: number): Uint8Array;
  inTable(table: string, column: string, value: string, topicColumn: string): Handle;
}

/** A set of topics that the host holds during one request. */
export class TopicSet {
  constructor(
    private readonly host: Host,
    private readonly handle: Handle,
  ) {}

  static handleOf(value: unknown): Handle {
    if (value instanceof TopicSet) return value.handle;
    throw new TypeError(`expected a TopicSet, such as topics.named([...]), not ${typeName(value)}`);
  }

  /** Returns the topics that are in either set. */
  union(other: TopicSet): TopicSet {
    return new TopicSet(this.host, this.handle.unite(TopicSet.handleOf(other)));
  }

  /** Returns the topics that are in both sets. */
  intersection(other: TopicSet): TopicSet {
    return new TopicSet(this.host, this.handle.intersect(TopicSet.handleOf(other)));
  }

  /** Returns the topics that are in this set but not in `other`. */
  difference(other: TopicSet): TopicSet {
    return new TopicSet(this.host, this.handle.without(TopicSet.handleOf(other)));
  }

  /** Returns up to `limit` full names in order, from index `start`. */
  names(start: number, limit: number): string[] {
    if (start >>> 0 !== start || limit >>> 0 !== limit) {
      throw new RangeError("start and limit must be unsigned 32-bit integers");
    }
    return decodeNames(this.host.names(this.handle, start, limit));
  }

  /** Yields the full names in order. This copies them, so use it only on small sets. */
  *[Symbol.iterator](): Iterator<string> {
    for (let start = 0; ; start += PAGE_SIZE) {
      const page = this.names(start, PAGE_SIZE);
      yield* page;
      if (page.length < PAGE_SIZE) return;
    }
  }
}

/** A snapshot of the topics in the request's namespace and mode. */
export class Topics {
  constructor(private readonly host: Host) {}

  /** Returns all topics. */
  all(): TopicSet {
    return new TopicSet(this.host, this.host.all());
  }

  /** Returns the topics whose property `key` equals `value`. */
  withProperty(key: string, value: string): TopicSet {
    return new TopicSet(this.host, this.host.withProperty(text(key), text(value)));
  }

  /**
   * Returns the topics whose entire name, without the domain, matches a regular expression. Never build the
   * pattern from client input.
   */
  matching(pattern: string): TopicSet {
    return new TopicSet(this.host, this.host.matching(text(pattern)));
  }

  /**
   * Returns the existing topics named in `topicColumn` of the rows that have `value` in `column`. A name without a
   * slash is in the requested namespace. The table is not scanned.
   */
  inTable(table: Table, column: string, value: string, topicColumn: string): TopicSet {
    const handle = this.host.inTable(text(table.name), text(column), text(value), text(topicColumn));
    return new TopicSet(this.host, handle);
  }

  /** Returns a set of full topic names. The topics do not have to exist. */
  named(names: readonly string[]): TopicSet {
    if (!Array.isArray(names)) throw new TypeError(`expected an array of names, not ${typeName(names)}`);
    return new TopicSet(this.host, this.host.named(encodeNames(names)));
  }
}

export function encodeNames(names: readonly string[]): Uint8Array {
  const invalid = names.find((name) => text(name).includes("\n"));
  if (invalid) throw new RangeError(`invalid topic name ${JSON.stringify(invalid)}: it contains a line feed`);
  return new TextEncoder().encode(names.join("\n"));
}

export function decodeNames(names: Uint8Array): string[] {
  return names.length === 0 ? [] : new TextDecoder().decode(names).split("\n");
}

export type ListerInstance = (request: Request, host: Host) => Handle;

export type Lister<Config = object> = Extension<Config, ListerInstance>;

/** Declares the project's lister, which must be the default export of `lister.ts`. */
export function defineLister<const S extends Settings, C = ConfigOf<S>>(
  options: Options<S, C>,
  answer: (request: Request, topics: Topics, config: NoInfer<C>) => TopicSet,
): Lister<ConfigOf<S>> {
  return defineExtension("lister", options, (config): ListerInstance => {
    return (request, host) => TopicSet.handleOf(answer(request, new Topics(host), config));
  });
}
