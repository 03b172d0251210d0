//! Message filtering for subscriptions: bindings, filter chains and failure policies.
//!
//! A binding specifies the filters that apply to a topic's subscriptions. A chain is a resolved binding: its
//! filters in order, ready to be called by a worker. This crate does no network or disk I/O. The caller
//! stores the bindings and passes them in.
//!
//! Required bindings add their filters and transforms in front of that. A [`Policy`] says which of them apply to a role.
//! The transforms of a binding for one subscription are its *view*.
//!
//! Two RocketMQ filters are built in, [`tag`] and [`sql92`]. They implement the same trait as any extension,
//! and bindings refer to them by class name ([`builtins()`]).
//!
//! To evaluate a batch:
//!
//! 1. Get the chain from [`Bindings::chain`], and cache it until the table changes.
//! 2. Call [`Chain::pin`] to fix the filter versions and the fields that they read.
//! 3. Submit a job with [`Workers::evaluate`].
//! 4. In the job, call [`Worker::evaluate_slice`], which returns one [`Outcome`] per message, or [`Paused`].

// The modules are listed bottom-up: each group uses only the groups before it.

// Bindings as data, the circuit breaker, the retry policy and tenants.
pub mod binding;
mod breaker;
pub mod control;
mod kept_subscriptions;
mod new_expression;
mod payload_rules;
pub mod recovery;
mod spans;
mod strictness;

pub mod advice;
mod refusals;
mod required;
pub mod retry;
pub mod scope_names;
mod tenant;

// Topic patterns, retry topics, the built-in filter languages, and calls to a single filter.
mod call;
mod pattern;
mod redact;
mod retry_topic;
mod rewrites;
pub mod sql92;
pub mod tag;

mod builtins;
mod footprint;
pub mod shadow;

pub mod chain;
pub mod consumer_filter;
pub mod observations;

// The binding table, and the evaluation of a chain on one thread.
mod bindings;
mod evaluate;

pub mod workers;

pub use binding::{
    Binding, BindingEntry, BindingError, BindingId, BindingRequest, FilterRef, MAX_PATTERN_BYTES, OnFailure,
    Origin, Sees, Target,
};
pub use bindings::activity::ChainActivity;
pub use bindings::change::{Change, revision};
pub use bindings::controls::RecoveryEnder;
pub use bindings::copies::{Holding, ways_to_state_copies};
pub use bindings::groups::{GroupSelection, MEMBER_TIMEOUT};
pub use bindings::missing_paths::MissingPaths;
pub use bindings::shared::{BindingStore, Coverage};
pub use bindings::{Bindings, DEFAULT_SHADOW_CPU_PPM, usage_in};
pub use builtins::{builtins, builtins_with};
pub use chain::absent::ABSENT_AFTER;
pub use chain::trends::{SavedStop, StepReport, Stop};
pub use chain::{
    Chain, ChainRevision, Evaluation, Failure, FilterVersion, Outcome, PauseReason, PauseStatus, Paused,
    Pinned,
};
pub use evaluate::{StepVerdict, Worker};
pub use kept_subscriptions::{KeptSubscription, KeptSubscriptions};
pub use new_expression::NewExpression;
pub use pattern::{literal, pattern_covers};
pub use payload_rules::{PayloadRule, PayloadRules};
pub use redact::HashKey;
pub use refusals::{Applicant, ConsumerRefusal, Refusals};
pub use required::roles::{RoleRecord, Successor};
pub use required::{Policy, RequiredName};
pub use retry::RetryPolicy;
pub use retry_topic::{holds_copies, retry_topics};
pub use rewrites::Rewrites;
pub use shadow::{MessageLocation, ShadowBatch, ShadowReplay, Shadows, Viewable};
pub use spans::Spans;
pub use tenant::{owner_of, tenant_of, tenant_of_target};
pub use workers::{EvaluationHandle, HungCall, Panicked, SubscriptionSchedule, TopicSchedule, Workers};
