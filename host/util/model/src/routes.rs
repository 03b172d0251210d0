//! The routes of weir's own admin API. The router, the permissions, the OpenAPI document, the client and the console's
//! types all derive from these declarations.
//!
//! Times are in milliseconds since the Unix epoch. A response that only the console reads is declared as a `Value`, and the
//! OpenAPI document has its fields.

#![expect(missing_docs, reason = "parameters such as `class` and `topic` need no comment")]

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::route::{Expect, File, Json, NoContent, Stream, Wasm, declare_routes};
use crate::{
    ActiveLister, AuditRecord, Binding, BindingChange, BindingEdits, BindingId, BindingPreview,
    BindingRevision, ChangePreview, Diff, Extension, GatewayInit, GatewayStatus, ListingChange,
    ListingPreview, LogLine, Manifest, ManifestLister, MessageDiagnosis, MissingClass, Plan,
    QuarantineChanged, QuarantinePage, QuarantineSummary, QuarantinedMessage, Recovery, RefusedFile,
    Registered, ReplayEvent, RestoredBinding, RestoredTable, RocketmqTopic, Rollback, RolledBack,
    StoredMessages, SubscriptionSummary, TableChange, TableDetails, TableList, TraceLine,
};

/// The change that [`PreviewExtension`] tries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ClassAction {
    #[default]
    Promote,
    Remove,
    Rollback,
}

/// The body of [`SignIn`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct AuthorizationCode {
    pub code: String,
    pub code_verifier: String,
    pub redirect_uri: String,
}

// The instance and its caller.
declare_routes! {
    /// Check readiness; returns the reason if not ready.
    GetReadiness: GET "/ready" [Nothing] () => NoContent {}
    /// Get what a browser needs to sign in at the issuer.
    GetIssuer: GET "/sign-in" [Nothing] () => Value {}
    /// Exchange an authorization code for a token.
    SignIn: POST "/sign-in" [Nothing] Json<AuthorizationCode> => Value {}
    /// Get the caller's role, and weir's mode and version.
    GetSession: GET "/session" [Role] () => Value {}
    /// List the tenants that the caller manages, with their namespaces.
    ListTenants: GET "/tenants" [OwnTenants] () => Value {}
    /// Get health, message counts and what needs attention.
    GetOverview: GET "/overview" [OwnTenants] () => Value {}
    /// List changes to extensions, bindings, configurations and grants, oldest first.
    ListAuditRecords: GET "/audit" [OwnTenants, shows Secrets] () => Vec<AuditRecord> {
        since: Option<u64>, role: Option<String>,
        /// Only this many of the newest records are returned.
        limit: Option<usize>,
        /// A class, a table, a required binding, a pattern, a group, or a topic in any form.
        target: Option<String>,
    }
    /// Let a restored or moved data directory delete the objects that were offloaded before.
    ClaimObjects: POST "/objects/claim" [Superuser] () => NoContent {}
    /// Get the gateway's brokers, connections, filtered subscriptions and instances.
    GetGateway: GET "/gateway" [Superuser] () => GatewayStatus {}
    /// Create the shared state in an empty store.
    InitGateway: POST "/gateway/init" [Superuser] () => GatewayInit {}
    /// Remove a stopped instance from the list.
    ForgetInstance: DELETE "/gateway/instances" [Superuser] () => NoContent { instance: String }
}

// Extensions. `shadow` selects the candidate, and `scope` the own registration of a RocketMQ `TOPIC@GROUP`.
declare_routes! {
    /// List extensions.
    ListExtensions: GET "/extensions" [OwnTenants] () => Vec<Extension> {}
    /// Get an extension.
    GetExtension(class): GET "/extensions/{class}" [OwnTenants] () => Extension {
        /// `TOPIC@GROUP` selects a RocketMQ group's own registration.
        scope: Option<String>,
    }
    /// Register a component as the active version of its class, or as a candidate in shadow mode.
    RegisterExtension(class): PUT "/extensions/{class}" [ClassOwner] Wasm => Registered {
        /// Activates it without a trial, even if it was rolled back or fails on a sample of listings.
        force: bool = false,
        shadow: bool = false, expect: Expect,
    }
    /// Register a component under the class that it declares.
    UploadExtension: POST "/extensions" [OwnTenants] Wasm => Registered {
        /// Registers it for this tenant only, as `CLASS@TENANT`.
        tenant: Option<String>,
        force: bool = false, shadow: bool = false, expect: Expect,
    }
    /// Remove an extension, its candidate, or a RocketMQ group's registration.
    RemoveExtension(class): DELETE "/extensions/{class}" [ClassOwner] () => NoContent {
        /// Removes it even if it is in use.
        force: bool = false,
        shadow: bool = false, scope: Option<String>, expect: Expect,
    }
    /// Get the configuration of a class.
    GetConfig(class): GET "/extensions/{class}/config" [ClassOwner, shows Secrets] () => Value {}
    /// Set the configuration of a class, effective immediately.
    SetConfig(class): PUT "/extensions/{class}/config" [ClassOwner] Json<Value> => NoContent { expect: Expect }
    /// Remove the configuration of a class.
    RemoveConfig(class): DELETE "/extensions/{class}/config" [ClassOwner] () => NoContent { expect: Expect }
    /// Get the JSON Schema of a class's configuration.
    GetConfigSchema(class): GET "/extensions/{class}/schema" [OwnTenants] () => Value {}
    /// Download the active version of an uploaded class.
    DownloadArtifact(class): GET "/extensions/{class}/artifact" [ClassOwner, shows Secrets] () => File {}
    /// Get the log of a class as newline-delimited JSON.
    GetLog(class): GET "/extensions/{class}/logs" [ClassOwner, shows Content, required Obeyed] () => Stream<LogLine> {
        /// The number of recent lines to return first.
        lines: Option<usize>,
        /// Keeps streaming new lines.
        follow: bool = false,
        /// Selects the log of the class's candidates, replays and dry runs.
        shadow: bool = false,
    }
    /// Call a native library again that has crashed the server.
    ActivateExtension(class): POST "/extensions/{class}/activate" [ClassOwner] () => NoContent { expect: Expect }
    /// Show what a promotion, a removal or a rollback of an extension would do.
    PreviewExtension(class): POST "/extensions/{class}/preview" [ClassOwner] () => Value {
        change: ClassAction, scope: Option<String>,
    }
    /// Roll back to the previous version or configuration.
    RollBackExtension(class): POST "/extensions/{class}/rollback" [ClassOwner] () => Rollback<RolledBack> {
        /// Rolls back even if the previous version rejects a binding's configuration.
        force: bool = false,
        /// Accepts an automatic rollback instead, and goes no further back.
        accept: bool = false,
        /// The retained version to restore: its label, declared version or SHA-256. With `config`, the SHA-256 of an earlier
        /// configuration. If it is active, nothing changes.
        to: Option<String>,
        /// Restores the previous class configuration instead, and keeps the version. Without `to`, a repetition goes further back.
        config: bool = false,
        /// Also returns the messages that subscriptions have missed to them.
        recover: bool = false,
        expect: Expect,
    }
    /// Compare the candidate with the active version.
    DiffCandidate(class): GET "/extensions/{class}/diff" [ClassOwner, shows Content, required NoContent] () => Diff {}
    /// Activate the candidate.
    PromoteCandidate(class): POST "/extensions/{class}/promote" [ClassOwner] () => Registered {
        force: bool = false, expect: Expect,
    }
    /// Replay stored messages through the active version, and the candidate or an uploaded component.
    ReplayMessages(class): POST "/extensions/{class}/replay" [ClassOwner, required Obeyed] Wasm => Stream<ReplayEvent> {
        topic: String, count: Option<u64>,
        /// The subscription whose binding supplies the class configuration, and whose name the filters see.
        subscription: Option<String>,
        /// `earliest`, a message ID, or milliseconds since the Unix epoch.
        from: Option<String>,
    }
    /// List inactive files in the plugin directory, with reasons.
    ListRefusedFiles: GET "/refused" [OwnTenants] () => Vec<RefusedFile> {}
    /// List classes that are referenced but not registered.
    ListMissingClasses: GET "/missing" [OwnTenants] () => Vec<MissingClass> {}
}

// Lookup tables.
declare_routes! {
    /// List the lookup tables.
    ListTables: GET "/tables" [OwnTenants] () => TableList {}
    /// Get a lookup table's versions and uses.
    GetTable(table): GET "/tables/{table}" [TableOwner] () => TableDetails {}
    /// Create, replace or renew a lookup table from CSV, TSV or JSON, which may be compressed with gzip.
    PutTable(table): PUT "/tables/{table}" [TableOwner] File => TableChange {
        /// The key column. A new table needs it.
        key: Option<String>,
        /// The seconds after which the table's subscriptions pause, unless it is put again. 0 removes the limit, and
        /// without a value the table keeps its own.
        max_age: Option<u64>,
        /// The number of distinct keys that the file must have.
        expect_rows: Option<u64>,
        /// Accepts a version that is empty, drops more than half of the rows or a column, or has another key column.
        force: bool = false,
        /// The format of the file: `csv`, `tsv`, `pipes`, `mysql`, `postgres`, `json` or `weir`. By default it is detected.
        format: Option<String>,
        /// The encoding of a file that is neither UTF-8 nor UTF-16, such as `windows-1252`.
        encoding: Option<String>,
        /// The columns of a file without a header, separated by commas.
        columns: Option<String>,
        expect: Expect,
    }
    /// Remove a lookup table that nothing reads.
    RemoveTable(table): DELETE "/tables/{table}" [TableOwner] () => NoContent { expect: Expect }
    /// Restore a lookup table's previous version.
    RollBackTable(table): POST "/tables/{table}/rollback" [TableOwner] () => Rollback<RestoredTable> {
        /// The retained version to restore, by the start of its SHA-256. If it is active, nothing changes.
        to: Option<String>,
        /// Reports an instance that does not confirm the rollback in `unconfirmed`, instead of with status 504.
        allow_unconfirmed: bool = false,
        recover: bool = false, expect: Expect,
    }
    /// Get the row with a key.
    GetRow(table): GET "/tables/{table}/row" [TableOwner, shows Content] () => Map<String, Value> { key: String }
    /// Download all rows of a lookup table.
    DownloadRows(table): GET "/tables/{table}/rows" [TableOwner, shows Content] () => File {
        /// `weir` for a compact file that a put accepts in that format. The default is JSON lines.
        format: Option<String>,
    }
}

// Bindings and manifests. A preview compares `count` recent messages of each topic, for at most `timeout` seconds.
declare_routes! {
    /// List bindings.
    ListBindings: GET "/bindings" [OwnTenants] () => Vec<Binding> {}
    /// Create or replace a binding, and report what has changed.
    SetBinding: POST "/bindings" [OwnTenants] Json<Binding> => BindingChange {
        /// Sets a required binding even if its field or topic looks mistaken.
        force: bool = false,
        /// Sets a required binding even if it makes an unchanged filter reject recent messages.
        allow_rejects: bool = false,
        expect: Expect,
    }
    /// Create or replace a binding.
    PutBinding: PUT "/bindings" [OwnTenants] Json<Binding> => NoContent {
        force: bool = false, allow_rejects: bool = false, expect: Expect,
    }
    /// Delete a binding.
    RemoveBinding: DELETE "/bindings" [OwnTenants] () => NoContent {
        #[serde(flatten)] binding: BindingId, allow_rejects: bool = false, expect: Expect,
    }
    /// List the last changes of a binding, oldest first.
    GetBindingHistory: GET "/bindings/history" [OwnTenants, shows Secrets] () => Vec<BindingRevision> {
        #[serde(flatten)] binding: BindingId,
    }
    /// Restore an earlier state of a binding.
    RollBackBinding: POST "/bindings/rollback" [OwnTenants] () => Rollback<RestoredBinding> {
        #[serde(flatten)] binding: BindingId, expect: Expect,
        /// The number of the last change to keep.
        to: Option<u64>,
        /// Returns the rewinds even if the binding is in the state `to`. Without `to`, refuses to undo a rollback.
        for_rewind: bool = false,
        /// Like `for-rewind`, and also returns the messages that subscriptions have missed to them.
        recover: bool = false,
    }
    /// List likely mistakes in a binding, without setting it.
    CheckBinding: POST "/bindings/check" [OwnTenants, required Obeyed] Json<Binding> => Vec<String> {}
    /// Evaluate recent messages with a binding, without setting it.
    PreviewBinding: POST "/bindings/preview" [OwnTenants, required Obeyed] Json<Binding> => BindingPreview {
        /// The number of recent messages of each topic.
        count: Option<usize>,
        /// The seconds after which the preview returns what it has found.
        timeout: Option<u64>,
    }
    /// Preview what setting and removing bindings would do to each subscription.
    DiffBindings: POST "/bindings/diff" [OwnTenants, required Obeyed] Json<BindingEdits> => ChangePreview {
        count: Option<usize>, timeout: Option<u64>,
    }
    /// Get the extensions, tables, bindings and lister that are managed through this API.
    ExportManifest: GET "/manifest" [OwnTenants, shows Secrets] () => Manifest {
        /// The only tenant that the manifest is about.
        tenant: Option<String>,
        /// Exports what this instance runs, with the rows of all tables, without reading the shared state.
        running: bool = false,
        /// Accounts for all of the state, by naming what the export leaves out.
        all: bool = false,
    }
    /// Validate a manifest, and list what applying it would change.
    DiffManifest: POST "/manifest/diff" [OwnTenants, required Obeyed] Json<Manifest> => Plan {
        tenant: Option<String>, prune: bool = false, force: bool = false, count: Option<usize>, timeout: Option<u64>,
    }
    /// Validate a manifest and apply it.
    ApplyManifest: POST "/manifest/apply" [OwnTenants] Json<Manifest> => Plan {
        tenant: Option<String>, count: Option<usize>, timeout: Option<u64>, expect: Expect,
        /// Removes what the manifest lacks.
        prune: bool = false,
        /// Activates new versions without a trial, even if they were rolled back, and accepts tables that look incomplete.
        /// Also prunes classes that consumers use, and accepts a required binding whose field or topic looks mistaken.
        force: bool = false,
        /// Previews the change before applying it.
        preview: bool = false,
        /// Applies only if the preview is complete and has no warning.
        strict: bool = false,
        /// Applies even if the preview shows that a redaction makes an unchanged filter reject messages.
        allow_rejects: bool = false,
    }
}

// Topics and the lister.
declare_routes! {
    /// Get the lister in use.
    GetLister: GET "/listing/lister" [Role] () => ActiveLister {}
    /// Switch to another lister.
    SetLister: PUT "/listing/lister" [Superuser] Json<ManifestLister> => ActiveLister { expect: Expect }
    /// Switch back to the lister in listing.class.
    ResetLister: DELETE "/listing/lister" [Superuser] () => ActiveLister { expect: Expect }
    /// Compare listings with those of another lister, or for null with that in listing.class.
    DiffLister: POST "/listing/diff" [Superuser] Json<Option<ManifestLister>> => ListingChange { expect: Expect }
    /// List the topics that a client with a given role and properties would see.
    PreviewListing(tenant, namespace): GET "/listing/preview/{tenant}/{namespace}" [TenantAdmin, shows Topics] () => ListingPreview {
        role: Option<String>, client_version: Option<String>, pattern: Option<String>, limit: Option<usize>,
        /// In the form `key=value,key=value`.
        properties: Option<String>,
    }
    /// List all topics of a namespace, bypassing the active lister.
    ListAllTopics(tenant, namespace): GET "/topics/{tenant}/{namespace}" [TenantAdmin, shows Topics] () => Vec<String> {}
    /// Search the topics of a namespace, one page at a time.
    SearchTopics: GET "/topics" [OwnTenants, shows Topics] () => Value {
        /// `TENANT/NAMESPACE`.
        namespace: String,
        /// Text that the local name contains, in any case.
        search: Option<String>,
        offset: Option<usize>,
        /// The page size: 50 by default, and at most 500.
        limit: Option<usize>,
    }
    /// List RocketMQ topics with their queues and consumer group offsets.
    ListRocketmqTopics: GET "/rocketmq/topics" [Superuser] () => Vec<RocketmqTopic> { topic: Option<String> }
    /// Search RocketMQ consumer groups, one page at a time.
    SearchGroups: GET "/rocketmq/groups" [Superuser] () => Value {
        /// Text that `TOPIC@GROUP` or the name of one of its classes contains, in any case.
        search: Option<String>,
        offset: Option<usize>, limit: Option<usize>,
    }
}

// Subscriptions.
declare_routes! {
    /// List the subscriptions of a topic, with their backlogs and filters.
    ListSubscriptions: GET "/subscriptions" [TopicOwner] () => Vec<SubscriptionSummary> {
        topic: String,
        /// Lists only this one, with its revision.
        subscription: Option<String>,
    }
    /// Delete a subscription from all partitions, and end its pause.
    DeleteSubscription: DELETE "/subscriptions" [TopicOwner] () => NoContent {
        topic: String, subscription: String, force: bool = false, expect: Expect,
    }
    /// Make a subscription serve a role, and those that required bindings treat alike.
    AssignSubscription: POST "/subscriptions/assign" [TopicOwner] () => NoContent {
        topic: String, subscription: String, role: String, expect: Expect,
    }
    /// Move a subscription to earliest, latest, a time or a message id.
    RewindSubscription: POST "/subscriptions/rewind" [TopicOwner] () => NoContent {
        topic: String, subscription: String, expect: Expect,
        /// `earliest`, `latest`, milliseconds since the Unix epoch, or message IDs of different partitions, separated by commas.
        position: String,
        /// Moves it to a time or an ID even if that skips unacknowledged messages.
        force: bool = false,
        /// Answers 412 after the move if a cumulative acknowledgement may undo it.
        verify: bool = false,
        /// Moves it even if its backlog then exceeds a quota of the cluster.
        ignore_quota: bool = false,
    }
    /// Return the messages that a subscription has missed since a time.
    RecoverSubscription: POST "/subscriptions/recover" [TopicOwner] () => Recovery {
        topic: String, subscription: String, ignore_quota: bool = false, expect: Expect,
        /// In milliseconds since the Unix epoch. What consumers have acknowledged since then is skipped.
        since: u64,
        /// Where to start, as for a rewind. Any other partition starts at the messages published at `since`, or at an older
        /// backlog that a change since then has recorded.
        position: Option<String>,
    }
    /// Stop delivery to a subscription or RocketMQ group, and keep its backlog.
    PauseDelivery: POST "/subscriptions/pause" [TopicOwner] () => NoContent {
        topic: Option<String>, subscription: Option<String>, expect: Expect,
        /// RocketMQ `TOPIC@GROUP`, instead of a topic and a subscription.
        group: Option<String>,
    }
    /// End the pause of a subscription or RocketMQ group.
    ResumeDelivery: POST "/subscriptions/resume" [TopicOwner] () => NoContent {
        topic: Option<String>, subscription: Option<String>, group: Option<String>, expect: Expect,
    }
}

// Messages.
declare_routes! {
    /// Get the most recent stored messages of a topic that match all conditions.
    SearchMessages: GET "/messages" [TopicOwner, shows Content, required Obeyed] () => StoredMessages {
        topic: String, count: Option<usize>, key: Option<String>,
        /// The ID of one message, or of a batch.
        message: Option<String>,
        /// In the form `key=value,key=value`.
        properties: Option<String>,
        /// Text that the payload contains.
        payload: Option<String>,
        /// A role whose required bindings apply, in addition to the caller's.
        #[serde(rename = "as")] role: Option<String>,
    }
    /// Get the delivery state of a message on a subscription, and the filter decisions about it.
    DiagnoseMessage: GET "/message/why" [Subscriber, shows Content, required NoContent] () => MessageDiagnosis {
        topic: String, subscription: String,
        /// A Pulsar or RocketMQ message ID. With a RocketMQ ID, `subscription` is a consumer group.
        message: String,
        /// Evaluates the message again, as a dry run.
        again: bool = false,
    }
    /// Stream filter decisions as newline-delimited JSON.
    TraceDecisions: GET "/filter/trace" [TopicOwner, shows Content, required NoContent] () => Stream<TraceLine> {
        topic: Option<String>, subscription: Option<String>, class: Option<String>,
        /// Reports one in this many decisions.
        sample: u64 = 0,
    }
    /// List quarantined messages.
    ListQuarantine: GET "/quarantine" [TopicOwner, shows Secrets, required NoContent] () => QuarantinePage {
        topic: String, subscription: Option<String>, limit: Option<usize>,
        /// The `next` cursor of the previous page.
        after: Option<String>,
    }
    /// Count the quarantined messages that a release or a drop would change.
    CountQuarantine: GET "/quarantine/count" [TopicOwner, shows Secrets, required NoContent] () => QuarantineSummary {
        topic: String, subscription: String, message: Option<String>,
    }
    /// Get a quarantined message with its content.
    GetQuarantined: GET "/quarantine/message" [TopicOwner, shows Content, required Refused] () => QuarantinedMessage {
        topic: String, subscription: String, message: String,
    }
    /// Release quarantined messages for re-evaluation, or to a topic.
    ReleaseQuarantined: POST "/quarantine/release" [TopicOwner] () => QuarantineChanged {
        topic: String, subscription: String, message: Option<String>, all: bool = false, expect: Expect,
        /// The topic to which a gateway publishes copies, instead of returning the messages to their subscription.
        to: Option<String>,
        /// Allows `to` to be the topic that they came from, or to lack its required bindings.
        force: bool = false,
        /// Releases even if the rewound backlog exceeds a quota of the cluster.
        ignore_quota: bool = false,
    }
    /// Drop quarantined messages by acknowledging them permanently.
    DropQuarantined: POST "/quarantine/drop" [TopicOwner] () => QuarantineChanged {
        topic: String, subscription: String, message: Option<String>, all: bool = false, expect: Expect,
    }
}
