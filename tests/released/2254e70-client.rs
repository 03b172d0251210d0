//! Every public item of `weir-client` in release 2254e70, generated from that release's sources. This file
//! compiles only while the API has at most grown. If it fails to compile, fix `weir-client`, not this file.
//!
//! `_` stands for a type that the client does not export.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weir_client::admin::model::{
    Binding, Contender, Cost, Decision, Diff, Difference, Differing, Extension, FailureKind, Filter,
    FirstUnoffloaded, InternalStats, JudgedAgain, Ledger, LogLine, MissingClass, OffloadProgress,
    PartitionedMetadata, QuarantineChanged, QuarantinePage, Quarantined, QuarantinedMessage, RefusedFile,
    Registered, Replayed, RocketmqGroup, RocketmqQueue, RocketmqTopic, RolledBack, Said, ShownMessage,
    TenantInfo, TraceLine, Traced, WhyMessage,
};
use weir_client::admin::{
    Admin, AdminError, Lines, Planned, Progress, QuarantineTarget, ReplayOptions, TraceOptions,
};
use weir_client::client::{Client, ClientOptions, TopicList};
use weir_client::consumer::{Consumer, ConsumerOptions};
use weir_client::discovery::{Discovery, DiscoveryOptions, TopicChange};
use weir_client::error::Error;
use weir_client::pattern::{PatternConsumer, PatternOptions, TopicEvent, TopicListener};
use weir_client::producer::{BatchOptions, MAX_PENDING, Producer, ProducerOptions, Receipt};
use weir_client::{
    CompressionType, InitialPosition, MessageId, OffloadStatus, OutgoingMessage, Plan, ReceivedMessage,
    ServerError, SizeError, SubType, TopicsMode, blocking, parse_size, show_size,
};

/// Checks that a type implements the traits.
macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => {
        const _: () = {
            const fn check<T: $($bounds)+>() {}
            check::<$type>();
        };
    };
}

/// Checks the types of a struct's public fields. Without `; ..`, the struct must have no other field, because
/// a program can construct it.
macro_rules! fields {
    ($name:ident { $($field:ident: $type:ty),+ }) => {
        const _: fn($($type),+) = |$($field),+| _ = $name { $($field),+ };
    };
    ($name:ident { $($field:ident: $type:ty),+; .. }) => {
        const _: fn($name) -> ($($type,)+) = |value| ($(value.$field,)+);
    };
}

// Re-exports at the crate root.
const _: fn(weir_client::Admin) -> Admin = |value| value;
const _: fn(weir_client::AdminError) -> AdminError = |value| value;
const _: fn(weir_client::QuarantineTarget<'static>) -> QuarantineTarget<'static> = |value| value;
const _: fn(weir_client::TraceOptions<'static>) -> TraceOptions<'static> = |value| value;
const _: fn(weir_client::Client) -> Client = |value| value;
const _: fn(weir_client::ClientOptions) -> ClientOptions = |value| value;
const _: fn(weir_client::TopicList) -> TopicList = |value| value;
const _: fn(weir_client::Consumer) -> Consumer = |value| value;
const _: fn(weir_client::ConsumerOptions) -> ConsumerOptions = |value| value;
const _: fn(weir_client::Discovery) -> Discovery = |value| value;
const _: fn(weir_client::DiscoveryOptions) -> DiscoveryOptions = |value| value;
const _: fn(weir_client::TopicChange) -> TopicChange = |value| value;
const _: fn(weir_client::Error) -> Error = |value| value;
const _: fn(weir_client::PatternConsumer) -> PatternConsumer = |value| value;
const _: fn(weir_client::PatternOptions) -> PatternOptions = |value| value;
const _: fn(weir_client::TopicEvent) -> TopicEvent = |value| value;
const _: fn(weir_client::TopicListener) -> TopicListener = |value| value;
const _: fn(weir_client::BatchOptions) -> BatchOptions = |value| value;
const _: fn(weir_client::Producer) -> Producer = |value| value;
const _: fn(weir_client::ProducerOptions) -> ProducerOptions = |value| value;
const _: fn(weir_client::Receipt) -> Receipt = |value| value;

implements!(AdminError: Debug + std::error::Error + Send + Sync);
const _: fn(String, String) -> AdminError = |url, reason| AdminError::Url { url, reason };
const _: fn(Method, String, String, Box<reqwest::Error>) -> AdminError =
    |method, path, reason, source| AdminError::Transport { method, path, reason, source };
const _: fn(Method, String, StatusCode, String) -> AdminError =
    |method, path, status, reason| AdminError::Refused { method, path, status, reason };
const _: fn(Method, String, String) -> AdminError =
    |method, path, reason| AdminError::Answer { method, path, reason };
const _: fn(String, &'static str) -> AdminError = |name, expected| AdminError::Name { name, expected };

implements!(Admin: Clone + Debug + Send + Sync);

fn admin_error_status(this: &AdminError) -> Option<StatusCode> {
    AdminError::status(this)
}

fn admin_new(url: &str, token: Option<String>) -> Result<Admin, AdminError> {
    Admin::new(url, token)
}

fn admin_get(
    this: &Admin,
    path: &[&str],
    query: &[(&str, &str)],
) -> impl Future<Output = Result<Value, AdminError>> + Send {
    Admin::get(this, path, query)
}

implements!(ReplayOptions: Clone + Debug + Default + PartialEq + Eq + Send + Sync);
fields!(ReplayOptions { topic: String, subscription: Option<String>, from: String, count: u64 });

fn admin_register_candidate(
    this: &Admin,
    class: &str,
    bytes: Bytes,
    config: Option<&Value>,
) -> impl Future<Output = Result<Registered, AdminError>> + Send {
    Admin::register_candidate(this, class, bytes, config)
}

fn admin_remove_candidate(this: &Admin, class: &str) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_candidate(this, class)
}

fn admin_promote_candidate(
    this: &Admin,
    class: &str,
    force: bool,
) -> impl Future<Output = Result<Registered, AdminError>> + Send {
    Admin::promote_candidate(this, class, force)
}

fn admin_candidate_diff(this: &Admin, class: &str) -> impl Future<Output = Result<Diff, AdminError>> + Send {
    Admin::candidate_diff(this, class)
}

fn admin_replay(
    this: &Admin,
    class: &str,
    options: &ReplayOptions,
    component: Option<(Bytes, Option<&Value>)>,
) -> impl Future<Output = Result<Lines<Replayed>, AdminError>> + Send {
    Admin::replay(this, class, options, component)
}

implements!(Lines<LogLine>: Send + Sync);

fn lines_next<T: DeserializeOwned>(
    this: &mut Lines<T>,
) -> impl Future<Output = Result<Option<T>, AdminError>> + Send {
    Lines::next(this)
}

implements!(Extension: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(Extension {
    class: String,
    scope: Option<String>,
    kinds: Vec<String>,
    form: String,
    crc32: String,
    sha256: String,
    version: String,
    source: String,
    state: String,
    since: u64,
    last_error: Option<String>,
    last_error_at: Option<u64>,
    other: Map<String, Value>
});

implements!(LogLine: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(LogLine {
    number: u64,
    at: u64,
    class: String,
    version: String,
    level: String,
    about: Option<String>,
    text: String
});

implements!(Registered: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Registered {
    class: String,
    crc32: String,
    sha256: String,
    unchanged: bool,
    replaced: bool,
    configured: bool,
    candidate: bool
});

implements!(RolledBack: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(RolledBack {
    class: String,
    sha256: String,
    version: String,
    from_sha256: String,
    from_version: String,
    configuration_too: bool
});

implements!(RefusedFile: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(RefusedFile { path: String, reason: String, since: u64, other: Map<String, Value> });

implements!(RocketmqTopic: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(RocketmqTopic { topic: String, queues: Vec<RocketmqQueue>, groups: Vec<RocketmqGroup> });

implements!(RocketmqQueue: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(RocketmqQueue { begin: u64, end: u64 });

implements!(RocketmqGroup: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(RocketmqGroup { group: String, behind: u64, offsets: BTreeMap<usize, u64> });

implements!(MissingClass: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(MissingClass { class: String, reason: String, other: Map<String, Value> });

implements!(Binding: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(Binding {
    topic: Option<String>,
    pattern: Option<String>,
    group: Option<String>,
    subscription: Option<String>,
    filters: Vec<Filter>,
    on_failure: Option<String>,
    origin: Option<String>
});

implements!(Filter: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync);
const _: fn(String) -> Filter = Filter::Class;
const _: fn(String, Option<Value>) -> Filter = |class, config| Filter::Configured { class, config };
const _: fn(Filter) = |(Filter::Class(..) | Filter::Configured { .. })| ();

implements!(Quarantined: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(Quarantined {
    topic: String,
    subscription: String,
    id: String,
    times: u32,
    since: u64,
    quarantined_at: u64,
    kind: String,
    class: String,
    version: String,
    sha256: String,
    reason: String,
    other: Map<String, Value>
});

implements!(QuarantinePage: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(QuarantinePage { messages: Vec<Quarantined>, next: Option<String> });

implements!(QuarantinedMessage: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(QuarantinedMessage {
    quarantined: Quarantined,
    message: Option<ShownMessage>,
    missing: Option<String>
});

implements!(ShownMessage: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(ShownMessage {
    producer: String,
    sequence_id: u64,
    publish_time: u64,
    event_time: Option<u64>,
    key: Option<String>,
    ordering_key: Option<String>,
    properties: BTreeMap<String, String>,
    size: u64,
    payload: String,
    payload_encoding: String,
    payload_is_cut: bool,
    unreadable: Option<String>
});

implements!(QuarantineChanged: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(QuarantineChanged { messages: u64 });

implements!(PartitionedMetadata: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(PartitionedMetadata { partitions: u32, deleted: bool, properties: BTreeMap<String, String> });

implements!(TenantInfo: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(TenantInfo { admin_roles: Vec<String>, allowed_clusters: Vec<String> });

implements!(InternalStats: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(InternalStats { ledgers: Vec<Ledger>, current_ledger_size: u64 });

implements!(Ledger: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Ledger { ledger_id: u64, entries: u64, size: u64, offloaded: bool });

implements!(OffloadProgress: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(OffloadProgress {
    status: String,
    last_error: String,
    first_unoffloaded_message: FirstUnoffloaded,
    offloaded_bytes: u64,
    total_bytes: u64
});

implements!(FirstUnoffloaded: Clone + Copy + Debug + PartialEq + Eq + Serialize + DeserializeOwned + Default + Send + Sync);
fields!(FirstUnoffloaded { ledger_id: i64, entry_id: i64 });

fn extension_is_unconfigured(this: &Extension) -> bool {
    Extension::is_unconfigured(this)
}

fn filter_class(this: &Filter) -> &str {
    Filter::class(this)
}

implements!(Diff: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(Diff {
    class: String,
    in_force: Contender,
    candidate: Contender,
    state: String,
    since: u64,
    messages: u64,
    agreements: u64,
    differences: Vec<Differing>,
    failures: Vec<FailureKind>,
    skipped: u64,
    unreached: u64,
    in_force_cost: Cost,
    candidate_cost: Cost,
    last: Vec<Difference>
});

implements!(Contender: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Contender { version: String, sha256: String });

implements!(Differing: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Differing { in_force: String, candidate: String, messages: u64 });

implements!(FailureKind: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(FailureKind { kind: String, messages: u64, last_reason: String });

implements!(Cost: Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Cost { mean_ns: u64, p99_ns: u64 });

implements!(Difference: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Difference {
    at: u64,
    topic: String,
    subscription: Option<String>,
    id: String,
    in_force: String,
    candidate: String,
    reason: Option<String>
});

implements!(Replayed: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync);
fields!(Replayed {
    difference: Option<Difference>,
    judged: Option<u64>,
    diff: Option<Diff>,
    unreadable: Option<u64>,
    ended: Option<String>,
    error: Option<String>
});

implements!(WhyMessage: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(WhyMessage {
    topic: String,
    subscription: String,
    id: String,
    state: String,
    reason: String,
    stored: bool,
    filters: Vec<String>,
    decisions: Vec<Decision>,
    remembered_since: Option<u64>,
    again: Option<JudgedAgain>
});

implements!(Decision: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Decision { at: u64, outcome: String, filters: Vec<Said>, reason: Option<String> });

implements!(Said: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Said { class: String, version: String, sha256: String, said: String });

implements!(Traced: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(Traced { topic: String, subscription: String, id: String, decision: Decision });

implements!(TraceLine: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(TraceLine { decision: Option<Traced>, lost: Option<u64> });

implements!(JudgedAgain: Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned + Send + Sync);
fields!(JudgedAgain { decision: Option<Decision>, reason: Option<String> });

implements!(Planned: Clone + Debug + PartialEq + Eq + Send + Sync);
fields!(Planned { topic: String, plan: Plan });

implements!(Progress: Clone + Debug + PartialEq + Eq + Send + Sync);
fields!(Progress { topic: String, status: OffloadStatus, done_bytes: u64, total_bytes: u64 });

fn admin_trigger_offload(
    this: &Admin,
    topic: &str,
    before: MessageId,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::trigger_offload(this, topic, before)
}

fn admin_trigger_offload_by_size(
    this: &Admin,
    topic: &str,
    threshold: u64,
) -> impl Future<Output = Result<Vec<Planned>, AdminError>> + Send {
    Admin::trigger_offload_by_size(this, topic, threshold)
}

fn admin_offload_status(
    this: &Admin,
    topic: &str,
) -> impl Future<Output = Result<Vec<Progress>, AdminError>> + Send {
    Admin::offload_status(this, topic)
}

fn admin_clusters(this: &Admin) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::clusters(this)
}

fn admin_tenants(this: &Admin) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::tenants(this)
}

fn admin_create_tenant(this: &Admin, tenant: &str) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::create_tenant(this, tenant)
}

fn admin_namespaces(
    this: &Admin,
    tenant: &str,
) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::namespaces(this, tenant)
}

fn admin_create_namespace(this: &Admin, name: &str) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::create_namespace(this, name)
}

fn admin_topics(
    this: &Admin,
    name: &str,
    properties: &[(String, String)],
) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::topics(this, name, properties)
}

fn admin_partitioned_topics(
    this: &Admin,
    name: &str,
) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::partitioned_topics(this, name)
}

fn admin_create_topic(
    this: &Admin,
    name: &str,
    partitions: Option<u32>,
    properties: &BTreeMap<String, String>,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::create_topic(this, name, partitions, properties)
}

fn admin_partitions(
    this: &Admin,
    name: &str,
) -> impl Future<Output = Result<PartitionedMetadata, AdminError>> + Send {
    Admin::partitions(this, name)
}

fn admin_update_partitions(
    this: &Admin,
    name: &str,
    partitions: u32,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::update_partitions(this, name, partitions)
}

fn admin_delete_topic(
    this: &Admin,
    name: &str,
    force: bool,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::delete_topic(this, name, force)
}

fn admin_stats(this: &Admin, name: &str) -> impl Future<Output = Result<Value, AdminError>> + Send {
    Admin::stats(this, name)
}

fn admin_properties(
    this: &Admin,
    name: &str,
) -> impl Future<Output = Result<BTreeMap<String, String>, AdminError>> + Send {
    Admin::properties(this, name)
}

fn admin_update_properties(
    this: &Admin,
    name: &str,
    properties: &BTreeMap<String, String>,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::update_properties(this, name, properties)
}

fn admin_remove_property(
    this: &Admin,
    name: &str,
    key: &str,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_property(this, name, key)
}

implements!(QuarantineTarget<'static>: Clone + Copy + Debug + PartialEq + Eq + Send + Sync);
const _: fn(&'static str) -> QuarantineTarget<'static> = QuarantineTarget::Message;
const _: fn(QuarantineTarget<'static>) = |(QuarantineTarget::All | QuarantineTarget::Message(..))| ();

fn admin_quarantine(
    this: &Admin,
    topic: &str,
    subscription: Option<&str>,
    next: Option<&str>,
    limit: usize,
) -> impl Future<Output = Result<QuarantinePage, AdminError>> + Send {
    Admin::quarantine(this, topic, subscription, next, limit)
}

fn admin_quarantined_message(
    this: &Admin,
    topic: &str,
    subscription: &str,
    message: &str,
) -> impl Future<Output = Result<QuarantinedMessage, AdminError>> + Send {
    Admin::quarantined_message(this, topic, subscription, message)
}

fn admin_release_quarantined(
    this: &Admin,
    topic: &str,
    subscription: &str,
    target: QuarantineTarget<'_>,
) -> impl Future<Output = Result<QuarantineChanged, AdminError>> + Send {
    Admin::release_quarantined(this, topic, subscription, target)
}

fn admin_drop_quarantined(
    this: &Admin,
    topic: &str,
    subscription: &str,
    target: QuarantineTarget<'_>,
) -> impl Future<Output = Result<QuarantineChanged, AdminError>> + Send {
    Admin::drop_quarantined(this, topic, subscription, target)
}

fn admin_ready(this: &Admin) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::ready(this)
}

fn admin_extensions(this: &Admin) -> impl Future<Output = Result<Vec<Extension>, AdminError>> + Send {
    Admin::extensions(this)
}

fn admin_extension(this: &Admin, class: &str) -> impl Future<Output = Result<Extension, AdminError>> + Send {
    Admin::extension(this, class)
}

fn admin_extension_of_group(
    this: &Admin,
    class: &str,
    scope: &str,
) -> impl Future<Output = Result<Extension, AdminError>> + Send {
    Admin::extension_of_group(this, class, scope)
}

fn admin_all_topics(
    this: &Admin,
    name: &str,
) -> impl Future<Output = Result<Vec<String>, AdminError>> + Send {
    Admin::all_topics(this, name)
}

fn admin_rocketmq_topics(
    this: &Admin,
    topic: Option<&str>,
) -> impl Future<Output = Result<Vec<RocketmqTopic>, AdminError>> + Send {
    Admin::rocketmq_topics(this, topic)
}

fn admin_refused_files(this: &Admin) -> impl Future<Output = Result<Vec<RefusedFile>, AdminError>> + Send {
    Admin::refused_files(this)
}

fn admin_missing_classes(this: &Admin) -> impl Future<Output = Result<Vec<MissingClass>, AdminError>> + Send {
    Admin::missing_classes(this)
}

fn admin_register(
    this: &Admin,
    class: &str,
    artifact: Bytes,
    config: Option<&Value>,
    force: bool,
) -> impl Future<Output = Result<Registered, AdminError>> + Send {
    Admin::register(this, class, artifact, config, force)
}

fn admin_remove_extension(
    this: &Admin,
    class: &str,
    force: bool,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_extension(this, class, force)
}

fn admin_remove_from_group(
    this: &Admin,
    class: &str,
    scope: &str,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_from_group(this, class, scope)
}

fn admin_roll_back_extension(
    this: &Admin,
    class: &str,
    force: bool,
) -> impl Future<Output = Result<RolledBack, AdminError>> + Send {
    Admin::roll_back_extension(this, class, force)
}

fn admin_extension_logs(
    this: &Admin,
    class: &str,
    n: usize,
    follow: bool,
) -> impl Future<Output = Result<Lines<LogLine>, AdminError>> + Send {
    Admin::extension_logs(this, class, n, follow)
}

fn admin_extension_config(
    this: &Admin,
    class: &str,
) -> impl Future<Output = Result<Value, AdminError>> + Send {
    Admin::extension_config(this, class)
}

fn admin_set_extension_config(
    this: &Admin,
    class: &str,
    value: &Value,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::set_extension_config(this, class, value)
}

fn admin_remove_extension_config(
    this: &Admin,
    class: &str,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_extension_config(this, class)
}

fn admin_bindings(this: &Admin) -> impl Future<Output = Result<Vec<Binding>, AdminError>> + Send {
    Admin::bindings(this)
}

fn admin_put_binding(this: &Admin, binding: &Binding) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::put_binding(this, binding)
}

fn admin_remove_binding(
    this: &Admin,
    binding: &Binding,
) -> impl Future<Output = Result<(), AdminError>> + Send {
    Admin::remove_binding(this, binding)
}

implements!(TraceOptions<'static>: Clone + Copy + Debug + Default + Send + Sync);
fields!(TraceOptions {
    topic: Option<&'static str>,
    subscription: Option<&'static str>,
    class: Option<&'static str>,
    sample: u64
});

fn admin_trace(
    this: &Admin,
    options: &TraceOptions<'_>,
) -> impl Future<Output = Result<Lines<TraceLine>, AdminError>> + Send {
    Admin::trace(this, options)
}

fn admin_why(
    this: &Admin,
    topic: &str,
    subscription: &str,
    message: &str,
    again: bool,
) -> impl Future<Output = Result<WhyMessage, AdminError>> + Send {
    Admin::why(this, topic, subscription, message, again)
}

implements!(blocking::Admin: Send + Sync);

fn blocking_admin_new(url: &str, token: Option<String>) -> Result<blocking::Admin, AdminError> {
    blocking::Admin::new(url, token)
}

fn blocking_admin_wait<T>(this: &blocking::Admin, call: impl AsyncFnOnce(&Admin) -> T) -> T {
    blocking::Admin::wait(this, call)
}

fn blocking_admin_trigger_offload(
    this: &blocking::Admin,
    topic: &str,
    before: MessageId,
) -> Result<(), AdminError> {
    blocking::Admin::trigger_offload(this, topic, before)
}

fn blocking_admin_trigger_offload_by_size(
    this: &blocking::Admin,
    topic: &str,
    threshold: u64,
) -> Result<Vec<Planned>, AdminError> {
    blocking::Admin::trigger_offload_by_size(this, topic, threshold)
}

fn blocking_admin_offload_status(this: &blocking::Admin, topic: &str) -> Result<Vec<Progress>, AdminError> {
    blocking::Admin::offload_status(this, topic)
}

implements!(ClientOptions: Clone + Default + Debug + Send + Sync);
fields!(ClientOptions {
    token: Option<String>,
    timeout: Duration,
    keep_alive: Duration,
    partitions_period: Duration
});

implements!(Client: Clone + Debug + Send + Sync);

implements!(TopicList: Clone + Debug + PartialEq + Eq + Send + Sync);
fields!(TopicList { topics: Vec<String>, filtered: bool, hash: Option<String>, changed: bool });

fn client_connect(
    service_url: &str,
    options: ClientOptions,
) -> impl Future<Output = Result<Client, Error>> + Send {
    Client::connect(service_url, options)
}

fn client_partitions(
    this: &Client,
    topic: &str,
    create: bool,
) -> impl Future<Output = Result<Vec<String>, Error>> + Send {
    Client::partitions(this, topic, create)
}

fn client_topics_of_namespace(
    this: &Client,
    namespace: &str,
    mode: TopicsMode,
    pattern: Option<&str>,
    properties: &[(String, String)],
    hash: Option<&str>,
) -> impl Future<Output = Result<TopicList, Error>> + Send {
    Client::topics_of_namespace(this, namespace, mode, pattern, properties, hash)
}

implements!(ConsumerOptions: Clone + Debug + Default + Send + Sync);
fields!(ConsumerOptions {
    sub_type: SubType,
    initial_position: InitialPosition,
    durable: bool,
    name: Option<String>,
    properties: Vec<(String, String)>,
    queue: u32,
    total_queue: u32,
    create_topic: bool
});

implements!(Consumer: Debug + Send + Sync);

fn client_subscribe(
    this: &Client,
    topics: &[String],
    subscription: &str,
    options: ConsumerOptions,
) -> impl Future<Output = Result<Consumer, Error>> + Send {
    Client::subscribe(this, topics, subscription, options)
}

fn consumer_subscription(this: &Consumer) -> &str {
    Consumer::subscription(this)
}

fn consumer_topics(this: &Consumer) -> impl ExactSizeIterator<Item = &str> {
    Consumer::topics(this)
}

fn consumer_subscribe_topic(
    this: &mut Consumer,
    topic: &str,
) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::subscribe_topic(this, topic)
}

fn consumer_unsubscribe_topic(
    this: &mut Consumer,
    topic: &str,
) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::unsubscribe_topic(this, topic)
}

fn consumer_close_topic(this: &mut Consumer, topic: &str) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::close_topic(this, topic)
}

fn consumer_receive(this: &mut Consumer) -> impl Future<Output = Result<ReceivedMessage, Error>> + Send {
    Consumer::receive(this)
}

fn consumer_receive_within(
    this: &mut Consumer,
    wait: Duration,
) -> impl Future<Output = Result<Option<ReceivedMessage>, Error>> + Send {
    Consumer::receive_within(this, wait)
}

fn consumer_acknowledge(
    this: &Consumer,
    message: &ReceivedMessage,
) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::acknowledge(this, message)
}

async fn consumer_acknowledge_all<'m>(
    this: &Consumer,
    messages: impl IntoIterator<Item = &'m ReceivedMessage>,
) -> Result<(), Error> {
    Consumer::acknowledge_all(this, messages).await
}

fn consumer_acknowledge_cumulative(
    this: &Consumer,
    message: &ReceivedMessage,
) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::acknowledge_cumulative(this, message)
}

fn consumer_redeliver(this: &Consumer) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::redeliver(this)
}

async fn consumer_redeliver_messages<'m>(
    this: &Consumer,
    messages: impl IntoIterator<Item = &'m ReceivedMessage>,
) -> Result<(), Error> {
    Consumer::redeliver_messages(this, messages).await
}

fn consumer_close(this: Consumer) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::close(this)
}

fn consumer_unsubscribe(this: Consumer) -> impl Future<Output = Result<(), Error>> + Send {
    Consumer::unsubscribe(this)
}

implements!(DiscoveryOptions: Clone + Debug + Default + Send + Sync);
fields!(DiscoveryOptions {
    properties: Vec<(String, String)>,
    mode: TopicsMode,
    period: Duration,
    watch: bool
});

implements!(TopicChange: Clone + Debug + Default + PartialEq + Eq + Send + Sync);
fields!(TopicChange { gained: Vec<String>, lost: Vec<String> });

implements!(Discovery: Debug + Send + Sync);

fn client_discover(
    this: &Client,
    pattern: &str,
    options: DiscoveryOptions,
) -> impl Future<Output = Result<Discovery, Error>> + Send {
    Client::discover(this, pattern, options)
}

fn discovery_topics(this: &Discovery) -> impl ExactSizeIterator<Item = &str> {
    Discovery::topics(this)
}

fn discovery_is_watched(this: &Discovery) -> bool {
    Discovery::is_watched(this)
}

fn discovery_next(this: &mut Discovery) -> impl Future<Output = TopicChange> + Send {
    Discovery::next(this)
}

implements!(Error: Clone + Debug + std::error::Error + Send + Sync);
const _: fn(String, &'static str) -> Error = |url, reason| Error::Url { url, reason };
const _: fn(String, Arc<std::io::Error>) -> Error = |address, source| Error::Connect { address, source };
const _: fn(String) -> Error = Error::Closed;
const _: fn(&'static str, Duration) -> Error = |request, after| Error::Timeout { request, after };
const _: fn(&'static str, ServerError, String) -> Error =
    |request, error, message| Error::Server { request, error, message };
const _: fn(&'static str, &'static str) -> Error = |request, answer| Error::Answer { request, answer };
const _: () = {
    let _: fn(_) -> Error = Error::Protocol;
};
const _: () = {
    let _: fn(Arc<str>, u64, u64, Arc<_>) -> Error =
        |topic, ledger, entry, source| Error::Entry { topic, ledger, entry, source };
};
const _: fn(String) -> Error = Error::Pack;
const _: fn(usize, usize) -> Error = |size, limit| Error::TooLarge { size, limit };
const _: fn(&'static str) -> Error = Error::Ended;
const _: fn(Arc<str>, Arc<Error>) -> Error = |topic, source| Error::TopicEnded { topic, source };
const _: fn(String) -> Error = |topic| Error::NotSubscribed { topic };
const _: fn(String, String) -> Error = |pattern, reason| Error::Pattern { pattern, reason };
const _: fn(String, u32) -> Error = |topic, redirects| Error::Redirects { topic, redirects };

fn error_is_permanent(this: &Error) -> bool {
    Error::is_permanent(this)
}

implements!(OutgoingMessage: Clone + Debug + Default + PartialEq + Eq + Send + Sync);
fields!(OutgoingMessage {
    payload: Bytes,
    properties: Vec<(String, String)>,
    key: Option<String>,
    event_time: Option<u64>
});

implements!(MessageId: Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Display + Send + Sync);
fields!(MessageId { ledger: u64, entry: u64, partition: i32, batch_index: i32 });

implements!(ReceivedMessage: Clone + Debug + Send + Sync);
fields!(ReceivedMessage {
    topic: Arc<str>,
    id: MessageId,
    redelivery_count: u32,
    producer_name: String,
    sequence_id: u64,
    publish_time: u64,
    event_time: Option<u64>,
    key: Option<String>,
    properties: Vec<(String, String)>,
    payload: Bytes;
    ..
});

fn outgoing_message_new(payload: impl Into<Bytes>) -> OutgoingMessage {
    OutgoingMessage::new(payload)
}

fn outgoing_message_property(
    this: OutgoingMessage,
    name: impl Into<String>,
    value: impl Into<String>,
) -> OutgoingMessage {
    OutgoingMessage::property(this, name, value)
}

fn outgoing_message_key(this: OutgoingMessage, key: impl Into<String>) -> OutgoingMessage {
    OutgoingMessage::key(this, key)
}

fn received_message_property<'s>(this: &'s ReceivedMessage, name: &str) -> Option<&'s str> {
    ReceivedMessage::property(this, name)
}

implements!(TopicEvent: Clone + Debug + Send + Sync);
const _: fn(String) -> TopicEvent = TopicEvent::Gained;
const _: fn(String) -> TopicEvent = TopicEvent::Lost;
const _: fn(String, Error) -> TopicEvent = TopicEvent::Failed;

implements!(PatternOptions: Clone + Default + Debug + Send + Sync);
fields!(PatternOptions {
    consumer: ConsumerOptions,
    discovery: DiscoveryOptions,
    listener: Option<TopicListener>
});

implements!(PatternConsumer: Send);

const _: fn(Arc<dyn Fn(&TopicEvent) + Send + Sync>) -> TopicListener = |value| value;

fn client_subscribe_patterns(
    this: &Client,
    patterns: &[String],
    subscription: &str,
    options: PatternOptions,
) -> impl Future<Output = Result<PatternConsumer, Error>> + Send {
    Client::subscribe_patterns(this, patterns, subscription, options)
}

fn pattern_consumer_receive(
    this: &mut PatternConsumer,
) -> impl Future<Output = Result<ReceivedMessage, Error>> + Send {
    PatternConsumer::receive(this)
}

fn pattern_consumer_receive_within(
    this: &mut PatternConsumer,
    wait: Duration,
) -> impl Future<Output = Result<Option<ReceivedMessage>, Error>> + Send {
    PatternConsumer::receive_within(this, wait)
}

fn pattern_consumer_consumer(this: &PatternConsumer) -> &Consumer {
    PatternConsumer::consumer(this)
}

fn pattern_consumer_close(this: PatternConsumer) -> impl Future<Output = Result<(), Error>> + Send {
    PatternConsumer::close(this)
}

implements!(ProducerOptions: Clone + Debug + Default + Send + Sync);
fields!(ProducerOptions {
    name: Option<String>,
    properties: Vec<(String, String)>,
    batch: Option<BatchOptions>,
    compression: CompressionType,
    send_timeout: Duration
});

implements!(BatchOptions: Clone + Copy + Debug + PartialEq + Eq + Default + Send + Sync);
fields!(BatchOptions { max_messages: usize, max_bytes: usize, max_delay: Duration });

implements!(Producer: Debug + Send + Sync);

implements!(Receipt: Debug + Send + Sync);

const _: usize = MAX_PENDING;

fn receipt_wait(this: Receipt) -> impl Future<Output = Result<MessageId, Error>> + Send {
    Receipt::wait(this)
}

fn client_producer(
    this: &Client,
    topic: &str,
    options: ProducerOptions,
) -> impl Future<Output = Result<Producer, Error>> + Send {
    Client::producer(this, topic, options)
}

fn producer_topic(this: &Producer) -> &str {
    Producer::topic(this)
}

fn producer_name(this: &Producer) -> &str {
    Producer::name(this)
}

fn producer_send(
    this: &Producer,
    message: OutgoingMessage,
) -> impl Future<Output = Result<MessageId, Error>> + Send {
    Producer::send(this, message)
}

fn producer_enqueue(
    this: &Producer,
    message: OutgoingMessage,
) -> impl Future<Output = Result<Receipt, Error>> + Send {
    Producer::enqueue(this, message)
}

fn producer_close(this: Producer) -> impl Future<Output = Result<(), Error>> + Send {
    Producer::close(this)
}

implements!(SizeError: Clone + Debug + PartialEq + Eq + std::error::Error + Send + Sync);
const _: fn(String) -> SizeError = SizeError::Invalid;
const _: fn(String) -> SizeError = SizeError::TooLarge;
const _: fn(String) -> SizeError = SizeError::Negative;
const _: fn(SizeError) =
    |(SizeError::Empty | SizeError::Invalid(..) | SizeError::TooLarge(..) | SizeError::Negative(..))| ();

const _: fn(&str) -> Result<u64, SizeError> = parse_size;

const _: fn(u64) -> String = show_size;

implements!(Plan: Clone + Copy + Debug + PartialEq + Eq + Send + Sync);
const _: () = {
    let _: fn(_) -> Plan = Plan::Trigger;
};
const _: fn(Plan) = |(Plan::NoData | Plan::Nothing | Plan::Trigger(..))| ();

fn plan_tell(this: &Plan, topic: &str) -> String {
    Plan::tell(this, topic)
}

implements!(OffloadStatus: Clone + Debug + Default + PartialEq + Eq + Send + Sync);
const _: fn(u64) -> OffloadStatus = |first_unoffloaded| OffloadStatus::Success { first_unoffloaded };
const _: fn(String) -> OffloadStatus = OffloadStatus::Error;
const _: fn(OffloadStatus) = |(OffloadStatus::NotRun
                              | OffloadStatus::Running
                              | OffloadStatus::Success { .. }
                              | OffloadStatus::Error(..))| ();

fn offload_status_word(this: &OffloadStatus) -> &'static str {
    OffloadStatus::word(this)
}

fn offload_status_last_error(this: &OffloadStatus) -> &str {
    OffloadStatus::last_error(this)
}

fn offload_status_tell(this: &OffloadStatus, topic: &str) -> String {
    OffloadStatus::tell(this, topic)
}

fn offload_status_failure(this: &OffloadStatus) -> Option<impl std::error::Error + Copy + Eq> {
    OffloadStatus::failure(this)
}

implements!(ServerError: Clone + Copy + Debug + Display + PartialEq + Eq + Hash + PartialOrd + Ord + Default + Into<i32> + TryFrom<i32> + Send + Sync);
const _: () = assert!(ServerError::UnknownError as i32 == 0);
const _: () = assert!(ServerError::MetadataError as i32 == 1);
const _: () = assert!(ServerError::PersistenceError as i32 == 2);
const _: () = assert!(ServerError::AuthenticationError as i32 == 3);
const _: () = assert!(ServerError::AuthorizationError as i32 == 4);
const _: () = assert!(ServerError::ConsumerBusy as i32 == 5);
const _: () = assert!(ServerError::ServiceNotReady as i32 == 6);
const _: () = assert!(ServerError::ProducerBlockedQuotaExceededError as i32 == 7);
const _: () = assert!(ServerError::ProducerBlockedQuotaExceededException as i32 == 8);
const _: () = assert!(ServerError::ChecksumError as i32 == 9);
const _: () = assert!(ServerError::UnsupportedVersionError as i32 == 10);
const _: () = assert!(ServerError::TopicNotFound as i32 == 11);
const _: () = assert!(ServerError::SubscriptionNotFound as i32 == 12);
const _: () = assert!(ServerError::ConsumerNotFound as i32 == 13);
const _: () = assert!(ServerError::TooManyRequests as i32 == 14);
const _: () = assert!(ServerError::TopicTerminatedError as i32 == 15);
const _: () = assert!(ServerError::ProducerBusy as i32 == 16);
const _: () = assert!(ServerError::InvalidTopicName as i32 == 17);
const _: () = assert!(ServerError::IncompatibleSchema as i32 == 18);
const _: () = assert!(ServerError::ConsumerAssignError as i32 == 19);
const _: () = assert!(ServerError::TransactionCoordinatorNotFound as i32 == 20);
const _: () = assert!(ServerError::InvalidTxnStatus as i32 == 21);
const _: () = assert!(ServerError::NotAllowedError as i32 == 22);
const _: () = assert!(ServerError::TransactionConflict as i32 == 23);
const _: () = assert!(ServerError::TransactionNotFound as i32 == 24);
const _: () = assert!(ServerError::ProducerFenced as i32 == 25);
const _: fn(ServerError) = |(ServerError::UnknownError
                            | ServerError::MetadataError
                            | ServerError::PersistenceError
                            | ServerError::AuthenticationError
                            | ServerError::AuthorizationError
                            | ServerError::ConsumerBusy
                            | ServerError::ServiceNotReady
                            | ServerError::ProducerBlockedQuotaExceededError
                            | ServerError::ProducerBlockedQuotaExceededException
                            | ServerError::ChecksumError
                            | ServerError::UnsupportedVersionError
                            | ServerError::TopicNotFound
                            | ServerError::SubscriptionNotFound
                            | ServerError::ConsumerNotFound
                            | ServerError::TooManyRequests
                            | ServerError::TopicTerminatedError
                            | ServerError::ProducerBusy
                            | ServerError::InvalidTopicName
                            | ServerError::IncompatibleSchema
                            | ServerError::ConsumerAssignError
                            | ServerError::TransactionCoordinatorNotFound
                            | ServerError::InvalidTxnStatus
                            | ServerError::NotAllowedError
                            | ServerError::TransactionConflict
                            | ServerError::TransactionNotFound
                            | ServerError::ProducerFenced)| ();

implements!(SubType: Clone + Copy + Debug + PartialEq + Eq + Hash + PartialOrd + Ord + Default + Into<i32> + TryFrom<i32> + Send + Sync);
const _: () = assert!(SubType::Exclusive as i32 == 0);
const _: () = assert!(SubType::Shared as i32 == 1);
const _: () = assert!(SubType::Failover as i32 == 2);
const _: () = assert!(SubType::KeyShared as i32 == 3);
const _: fn(SubType) = |(SubType::Exclusive | SubType::Shared | SubType::Failover | SubType::KeyShared)| ();

implements!(InitialPosition: Clone + Copy + Debug + PartialEq + Eq + Hash + PartialOrd + Ord + Default + Into<i32> + TryFrom<i32> + Send + Sync);
const _: () = assert!(InitialPosition::Latest as i32 == 0);
const _: () = assert!(InitialPosition::Earliest as i32 == 1);
const _: fn(InitialPosition) = |(InitialPosition::Latest | InitialPosition::Earliest)| ();

implements!(TopicsMode: Clone + Copy + Debug + PartialEq + Eq + Hash + PartialOrd + Ord + Default + Into<i32> + TryFrom<i32> + Send + Sync);
const _: () = assert!(TopicsMode::Persistent as i32 == 0);
const _: () = assert!(TopicsMode::NonPersistent as i32 == 1);
const _: () = assert!(TopicsMode::All as i32 == 2);
const _: fn(TopicsMode) = |(TopicsMode::Persistent | TopicsMode::NonPersistent | TopicsMode::All)| ();

implements!(CompressionType: Clone + Copy + Debug + PartialEq + Eq + Hash + PartialOrd + Ord + Default + Into<i32> + TryFrom<i32> + Send + Sync);
const _: () = assert!(CompressionType::None as i32 == 0);
const _: () = assert!(CompressionType::Lz4 as i32 == 1);
const _: () = assert!(CompressionType::Zlib as i32 == 2);
const _: () = assert!(CompressionType::Zstd as i32 == 3);
const _: () = assert!(CompressionType::Snappy as i32 == 4);
const _: fn(CompressionType) = |(CompressionType::None
                                | CompressionType::Lz4
                                | CompressionType::Zlib
                                | CompressionType::Zstd
                                | CompressionType::Snappy)| ();

fn plan_trigger(plan: Plan) -> Option<(u64, impl Copy + Debug + Display + Eq)> {
    let Plan::Trigger(before) = plan else { return None };
    Some((before.ledger, before))
}

fn error_from_decode_error(error: Error) -> Option<Error> {
    let Error::Protocol(source) = error else { return None };
    Some(Error::from(source))
}
