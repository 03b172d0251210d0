/** The TypeScript SDK for weir's message filters and topic listers. README.md is its manual. */

export type { ConfigOf, Setting, Settings } from "./config.ts";
export {
  defineFilter,
  type Filter,
  type FilterOptions,
  optional,
  type OptionalPath,
  reschedule,
  type Verdict,
} from "./filter.ts";
export { defineLister, type Lister, type Request, type Topics, type TopicSet } from "./lister.ts";
export type { DecodedField, Field, IntegerField, Message, Schema } from "./message.ts";
export { Table, type TableKey } from "./table.ts";
