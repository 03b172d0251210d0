// The admin API's JSON, as far as the console reads it, and the console's shared types. This file is not served.

interface JSON {
  rawJSON(text: string): unknown;
  isRawJSON(value: unknown): boolean;
}

type Child = Node | string | false | null | undefined | Child[];
type Query = Record<string, string | number | boolean | null | undefined>;
type Tone = "good" | "bad" | "warn" | "info" | "plain";

/** One visit to a view. `signal` aborts when the user leaves. */
interface Page {
  path: string;
  params: Record<string, string>;
  session: Session;
  signal: AbortSignal;
}

/** Part of a form. `read` throws if the input is invalid. */
interface Editor<T = unknown> {
  node: HTMLElement;
  read(): T;
}

interface Session {
  version: string;
  mode: "embedded" | "gateway";
  cluster: string;
  authentication: "off" | "admin-token" | "on";
  role: string | null;
  superuser: boolean;
  "sees-all": boolean;
  "read-only": boolean;
}

interface Issuer {
  "authorization-endpoint": string;
  "client-id": string;
  scope: string;
}

interface AuditRecord {
  time: number;
  role: string | null;
  source: string;
  action: string;
  target: string;
  sha256: string | null;
  detail: string | null;
}

interface Tenant {
  name: string;
  namespaces: string[];
}

interface Counts {
  messages: number;
  accepted: number;
  rejected: number;
  rescheduled: number;
  failed: number;
}

interface Attention extends Record<"topic" | "subscription" | "group" | "class" | "path", string | null> {
  kind: string;
  code: string | null;
  reason: string;
  at: number | null;
  instance: string | null;
  command: string | null;
  table: string | null;
}

interface Overview {
  at: number;
  ready: boolean;
  reason: string | null;
  counts: Counts;
  extensions: number;
  bindings: number;
  "filtered-subscriptions": number;
  attention: Attention[];
  "attention-total": number;
}

interface GatewaySubscription extends Record<"consumers" | "accepted" | "rejected", number> {
  topic: string;
  subscription: string;
  paused?: string;
  warning?: string;
}

interface Gateway {
  connections: number;
  "held-bytes": number;
  "buffered-bytes": number;
  brokers: { address: string }[];
  subscriptions: GatewaySubscription[];
  instances: { name: string; "last-error": string | null }[];
}

interface Build {
  version: string;
  sha256: string;
}

interface Artifact extends Build {
  crc32: string;
}

interface Registered extends Record<"candidate" | "unchanged" | "reconfigured", boolean> {
  class: string;
}

interface ClassPreview extends Record<"revision" | "version-before", string> {
  version: string | null;
  "changes-config": boolean;
  config: unknown;
  obstacle: string | null;
  warnings: string[];
  listings: ListingChange | null;
}

/** A tenant's admin gets none of the optional fields for an installed class. */
interface Extension extends Artifact {
  class: string;
  scope: string | null;
  kinds: string[];
  form: string;
  source: string;
  status: "active" | "unconfigured" | "misconfigured" | "not-loaded" | "waiting" | "failed";
  state: string;
  since: number;
  "last-error": string | null;
  size?: number;
  reads?: string[];
  config?: unknown;
  "config-set-by"?: string | null;
  revision?: string;
  "config-history"?: ReplacedConfig[];
  "overridden-by"?: { user: string; lister: boolean; config: unknown }[];
  "refers-to"?: string | null;
  "deadline-micros"?: number | null;
  "memory-limit"?: number | null;
  kept?: (Artifact & { since: number; until: number | null; reason: string })[];
  "taken-back"?: (Artifact & { at: number; reason: string })[];
  "unaccepted-rollback"?: "version" | "configuration" | null;
  trial?: { judged: number; broke: number; messages: number; "of-configuration": boolean } | null;
  candidate?: (Artifact & { since: number; state: string; source: string; config: unknown }) | null;
  counts?: Omit<Counts, "failed"> & {
    calls: number;
    broke: number;
    answered: number;
    instances: number;
    memory: number;
    "p50-micros": number;
    "p99-micros": number;
    "last-broke"?: string;
  };
}

interface Diff extends Record<"in-force-cost" | "candidate-cost", { "mean-ns": number; "p99-ns": number }> {
  "in-force": Build;
  candidate: Build;
  state: string;
  since: number;
  messages: number;
  agreements: number;
  skipped: number;
  unreached: number;
  differences: { "in-force": string; candidate: string; messages: number }[];
  failures: { kind: string; messages: number; "last-reason": string }[];
  last: (MessageRef & { at: number; "in-force": string; candidate: string })[];
}

interface LogLine extends Build {
  number: number;
  at: number;
  level: string;
  about?: string;
  text: string;
}

interface Schema {
  type?: string | string[];
  description?: string;
  default?: unknown;
  enum?: unknown[];
  properties?: Record<string, Schema>;
  required?: string[];
  items?: Schema;
}

interface Filter {
  class: string;
  config?: unknown;
}

type Target = Partial<Record<"topic" | "pattern" | "group" | "subscription" | "required", string>>;

interface Binding extends Target {
  filters: Filter[];
  "on-failure": string;
  "all-consumers"?: boolean;
  "except-roles"?: string[];
  "copies-in"?: string[];
  "no-copies-in"?: string[];
  sees?: string;
  origin?: string;
  revision?: string;
}

interface Saved {
  outcome: "created" | "replaced" | "unchanged";
  overrides: Binding[];
}

interface BindingChange {
  number: number;
  time: number;
  role: string | null;
  source: string;
  before: Binding | null;
  after: Binding | null;
  restores?: number;
}

interface Rewind extends Record<"topic" | "subscription" | "position", string> {
  missing: string[];
  busy: boolean;
  rewound: boolean;
  returning: number | null;
  "mistake-time": number | null;
  note: string | null;
  doubt: string | null;
  problem: string | null;
}

interface ReplacedConfig {
  sha256: string;
  config: unknown;
  until: number;
  state: "undone" | "active" | "earlier";
}

interface Rollback {
  since?: number;
  commands: string[];
  rewinds: Rewind[];
  resets: { topic: string; group: string; to: number; command: string }[];
  unconfirmed: string | null;
  "may-reveal": boolean;
  warnings: string[];
}

interface Step extends Filter, Counts {
  scope?: string;
  source?: string;
  required?: string;
  recent?: Counts;
}

interface Chain extends Counts {
  binding: Binding | null;
  "on-failure": string;
  steps: Step[];
}

interface SubscriptionChange extends Record<"different" | "no-longer-accepted", number> {
  name: string;
  exists: boolean;
  after: Counts;
  notes: string[];
}

interface ChangePreview extends Record<"warnings" | "unexamined", string[]> {
  listings?: ListingChange | null;
  subscriptions: SubscriptionChange[];
}

interface Preview extends Counts {
  subscriptions: SubscriptionChange[];
  filters: (Step & { failures: { reason: string; messages: number; id: string }[] })[];
  warnings: string[];
  advice: string[];
}

interface Topic {
  name: string;
  partitions: number;
  properties: Record<string, string> | null;
  activity: Record<"backlog" | "subscriptions" | "rate-in" | "storage-bytes", number> | null;
}

interface Consumer extends Record<"name" | "address" | "client-version" | "connected-since", string> {
  unacknowledged: number;
  partition: number | null;
}

interface Subscription {
  name: string;
  type: string;
  backlog: number;
  consumers: number;
  connected: Consumer[];
  role: string | null;
  "exempt-from": string[];
  attention: Attention[];
  paused: string | null;
  "paused-code": string | null;
  quarantined: number | null;
  chain: Chain | null;
}

interface Group {
  topic: string;
  group: string;
  backlog: number | null;
  "displaced-classes": string[];
  attention: Attention[];
  paused: string | null;
  "paused-code": string | null;
  chain: Chain | null;
}

interface MessageRef {
  topic: string;
  subscription?: string;
  id: string;
}

interface Message {
  key: string | null;
  properties: Record<string, string>;
  producer: string;
  "publish-time": number;
  payload: string | { base64: string };
  "payload-encoding"?: string;
  "payload-is-cut"?: boolean;
  "decoded-payload"?: string | null;
  "decoded-key"?: string | null;
  "key-is-base64"?: boolean;
  tombstone?: boolean;
  undecodable?: string | null;
}

interface Messages {
  messages: (Message & MessageRef)[];
  scanned: number;
  unreadable: number;
  stopped: string | null;
  required?: string[];
  withheld?: number;
}

interface Decision {
  at: number;
  outcome: string;
  filters: (Build & {
    class: string;
    said: string;
    required?: string;
    expression?: string;
    replaced?: boolean;
  })[];
  reason?: string;
}

interface Explanation {
  expression: string;
  result: string;
  condition: string | null;
  values: [string, string][];
}

interface PathValues {
  class: string;
  values: [string, string][];
}

interface Diagnosis extends MessageRef {
  state: string;
  reason: string;
  stored: boolean;
  filters: string[];
  decisions: Decision[];
  again?: { decision?: Decision; reason?: string };
  explanations?: Explanation[];
  paths?: PathValues[];
  tables?: TableRead[];
}

interface TableRead {
  table: string;
  sha256: string;
  at: number | null;
  key: string | null;
  found: boolean | null;
}

interface LookupTable {
  name: string;
  active: { sha256: string; rows: number; columns: string[]; since: number };
  previous: { sha256: string; rows: number }[];
  "renewed-at": number;
  "max-age": number | null;
  problem: string | null;
  memory: number;
}

interface Quarantined extends Required<MessageRef> {
  times: number;
  "quarantined-at": number;
  class: string;
  reason: string;
}

interface ListingChange extends Record<"examples" | "warnings", string[]> {
  summary: string;
  undo: string | null;
}

interface Lister extends Record<"class" | "origin" | "configured", string> {
  listings?: ListingChange;
}

interface Listing {
  lister: string;
  properties: Record<string, string>;
  topics: string[];
  total: number;
  warnings: string[];
}

/** Responses to GET by path below `/weir/v1`. */
interface Responses {
  session: Session;
  "sign-in": Issuer;
  audit: AuditRecord[];
  tables: { tables: LookupTable[] };
  tenants: Tenant[];
  overview: Overview;
  gateway: Gateway;
  extensions: Extension[];
  bindings: Binding[];
  "bindings/history": BindingChange[];
  topics: { total: number; topics: Topic[] };
  subscriptions: Subscription[];
  "rocketmq/groups": { total: number; groups: Group[] };
  "listing/lister": Lister;
  messages: Messages;
  "message/why": Diagnosis;
  quarantine: { messages: Quarantined[]; next: string | null };
  "quarantine/message": { message: Message | null; missing: string | null; decoded: Messages };
  [path: `extensions/${string}/diff`]: Diff;
  [path: `extensions/${string}/schema`]: Schema;
  [path: `listing/preview/${string}`]: Listing;
}
