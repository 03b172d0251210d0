//! Which messages a subscription gets: bindings, chains, failure policy.
//!
//! A binding says which filters stand between a topic and its subscriptions. A chain is what a binding
//! comes to: its filters in order, ready to be called by a worker. Nothing here knows a socket, a frame
//! or the disk: bindings are handed in by whoever keeps them.
//!
//! Two filters are part of weir, [`tag`] and [`sql92`]: RocketMQ's, behind the same trait as any extension, and
//! known to bindings by a class name ([`builtins()`]).
//!
//! What RocketMQ groups register for themselves, and which filter judges for them, is in [`groups`].
//!
//! A batch goes: [`Bindings::chain`] (kept as long as the table does not change) → [`Chain::pin`] (which
//! versions, which fields) → [`Workers::judge`] → [`Worker::judge_turn`] → one [`Outcome`] a message, or
//! [`Paused`].

pub mod binding;
mod bindings;
mod breaker;
mod builtins;
pub mod chain;
mod column;
pub mod groups;
mod judge;
mod pattern;
pub mod shadow;
pub mod sql92;
pub mod tag;
pub mod workers;

pub use binding::{Binding, BindingError, FilterRef, OnFailure, Origin, Target};
pub use bindings::{Bindings, usage_in};
pub use builtins::builtins;
pub use chain::{Chain, Failure, FilterVersion, Judgement, Outcome, PauseReason, Paused, Pinned};
pub use groups::GroupFilters;
pub use pattern::literal;
pub use shadow::{Asked, Diff, Difference, Place, Rehearsal, Shadows, Viewable};
pub use sql92::Sql92;
pub use tag::TagExpression;
pub use weir_extension::{
    Broke, BrokeKind, ClassName, Courtesy, Domain, Extensions, Field, Identity, Messages, NameError,
    NamespaceName, Offer, Row, Rows, SharedView, TopicName, Unavailable,
};
pub use workers::{Held, Judging, Panicked, Worker, Workers};
