// The console's shared types. `tests/console/lint` generates `Api` and `Routes` from weir's OpenAPI document. This file is
// not served.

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

/** The paths below `/weir/v1` that have a method. */
type Path<M extends string, R = keyof Routes> = R extends `${M} ${infer P}` ? P : never;
type Params<R> = R extends keyof Routes ? Routes[R]["params"] : never;
type Answer<R> = Promise<R extends keyof Routes ? Routes[R]["response"] : never>;

/** Sends a change, which must name the state that the user has seen. */
type Change = <R extends keyof Routes>(
  route: R,
  params: Params<R> & { expect: string },
  body?: unknown,
  headers?: Record<string, string>,
) => Answer<R>;

type Attention = Api.Attention | Api.Notice;
type AuditRecord = Api.AuditRecord;
type Binding = Api.Binding;
type BindingChange = Api.BindingRevision;
type Chain = Api.ChainView;
type ChangePreview = Api.ChangePreview;
type Consumer = Api.Connected;
type Counts = Api.VerdictCounts;
type Decision = Api.Decision;
type Diagnosis = Api.MessageDiagnosis;
type Diff = Api.Diff;
type Explanation = Api.Explanation;
type Gateway = Api.GatewayStatus;
type GatewaySubscription = Api.GatewaySubscription;
type Group = Api.GroupRow;
type Issuer = Api.Issuer;
type Listing = Api.ListingPreview;
type ListingChange = Api.ListingChange;
type LogLine = Api.LogLine;
type LookupTable = Api.TableDetails;
type Overview = Api.Overview;
type PathValues = Api.PathValues;
type Quarantined = Api.Quarantined;
type Registered = Api.Registered;
type ReplacedConfig = Api.ReplacedConfig;
type Rewind = Api.Rewind;
type Saved = Api.BindingChange;
type Session = Api.Session;
type Subscription = Api.SubscriptionRow;
type SubscriptionChange = Api.SubscriptionChange;
type TableRead = Api.TableRead;
type Tenant = Api.ManagedTenant;
type Topic = Api.TopicRow;

type Extension = Api.ExtensionView;
type Filter = Api.Filter;
type Build = Pick<Extension, "version" | "sha256">;
type Message = Pick<Api.StoredMessage, keyof (Api.StoredMessage | Api.MessageView)> &
  Partial<Omit<Api.StoredMessage & Api.MessageView, "payload" | "ordering-key">>;
type MessageRef = Pick<Quarantined, "topic" | "id"> & { subscription?: string | null };
type Rollback = Api.Recovery & { since?: number };
type Step = Counts & Filter & Partial<Api.ChainStep>;
type Target = Partial<Record<"topic" | "pattern" | "group" | "subscription" | "required", string>>;

/** The JSON Schema of a class's configuration, as far as a form can show it. */
interface Schema {
  type?: string | string[];
  description?: string;
  default?: unknown;
  enum?: unknown[];
  properties?: Record<string, Schema>;
  required?: string[];
  items?: Schema;
}
