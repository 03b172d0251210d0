//! Types shared by extensions and their callers: names, message views, verdicts, and the traits of the
//! three kinds. Nothing here loads or runs an extension.
//!
//! Reading order, bottom-up:
//!
//! 1. Utilities: [`millis`], [`clock`], `cpu_yield`, `histogram`, `recent` and `ref_counter`.
//! 2. Names: [`names`] for topics and namespaces, `class` for extensions, [`position`] for stored entries.
//! 3. [`message`]: the columnar view of a batch, and the fields that a filter can read.
//! 4. The three traits: [`filter`], `transform` and [`lister`].

pub mod access;
mod class;
pub mod clock;
pub mod consumer_properties;
mod cpu_yield;
pub mod filter;
mod finding;
mod histogram;
pub mod lister;
pub mod message;
pub mod millis;
pub mod names;
pub mod position;
mod quarantine;
mod recent;
mod ref_counter;
mod rules;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transform;

pub use class::{ClassName, Form, Key, Kind, Scope};
pub use cpu_yield::{CpuYielder, YIELD_INTERVAL, yield_cpu, yielding_chunks};
pub use filter::{Backtrace, CallFailure, CallFailureKind, Delay, MessageFilter, Verdict};
pub use finding::Finding;
pub use histogram::{AtomicHistogram, LatencyHistogram};
pub use lister::{ListRequest, Mode, TopicLister, TopicSet, Topics};
pub use message::{Cell, DeliveryContext, Field, Messages, Properties, Row, Rows, SharedView};
pub use names::{Domain, NameError, NamespaceName, TopicName};
pub use position::{MessagePosition, Position, SeekTo, StoredEntry};
pub use quarantine::QuarantineRow;
pub use recent::{ACTIVITY_WINDOW, Recent};
pub use ref_counter::RefCounter;
pub use rules::{JsonType, ReadName, RuleCounts, RuleMatches, RuleName, TopicSchemas};
pub use transform::{MessageTransform, Rewrite, Transforming};
