//! The topic lister trait, which decides which topics a client sees. It operates on sets, so a listing over
//! ten million topics copies no names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::filter::CallFailure;
use crate::names::NamespaceName;

/// Which domains a listing covers. Pulsar's `CommandGetTopicsOfNamespace.Mode`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Mode {
    /// `persistent://` only.
    #[default]
    Persistent,
    /// `non-persistent://` only.
    NonPersistent,
    /// Both domains.
    All,
}

/// The input of a lister call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct ListRequest {
    /// The namespace to list.
    pub namespace: NamespaceName,
    /// The domains to list.
    pub mode: Mode,
    /// The client's properties, sorted by key. May be empty.
    pub properties: BTreeMap<String, String>,
    /// The client's authenticated role, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Arc<str>>,
}

/// Answers listing requests. An instance belongs to one worker of the lister pool.
pub trait TopicLister: Send {
    /// Returns the set of topics that the client may see, which may be empty.
    ///
    /// All sets in one call come from the snapshot `topics`. The caller expands the result to names and drops
    /// system topics, names from other namespaces and malformed names.
    ///
    /// # Errors
    /// Fails if the call fails or the lister returns an error. The client then gets an error, never a list.
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure>;
}

/// A snapshot of a namespace's topics, from which sets are built. Sets contain base topics; partitions are
/// added when a set is expanded to names.
pub trait Topics: Send + Sync {
    /// Returns all topics of the requested namespace and mode.
    fn all(&self) -> TopicSet;

    /// Returns the topics whose property `key` equals `value`.
    fn with_property(&self, key: &str, value: &str) -> TopicSet;

    /// Returns the topics whose entire base name, without the domain, matches a regular expression. As in
    /// Pulsar, a domain in the pattern is ignored.
    ///
    /// # Errors
    /// Returns a message if the pattern does not compile.
    fn matching(&self, pattern: &str) -> Result<TopicSet, String>;

    /// Builds a set from names that the lister supplies. Names found in the snapshot are stored as ranks.
    ///
    /// # Errors
    /// Fails if the number or length of the names exceeds the limits for a lister.
    fn named(&self, names: &[&str]) -> Result<TopicSet, String>;

    /// Returns up to `limit` full base names of a set, in order, starting at index `start`.
    fn names(&self, set: &TopicSet, start: usize, limit: usize) -> Vec<String>;
}

/// A set of topics, held as ranks in a snapshot's sorted names plus names that are not in the snapshot.
///
/// Cloning only increments reference counts. The two parts are separate so that operations on ranks take a
/// few microseconds even with ten million topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicSet {
    /// Ranks in the snapshot's sorted base names.
    pub ranks: Arc<RoaringBitmap>,
    /// Names that are not in the snapshot.
    pub names: Arc<BTreeSet<String>>,
}

impl TopicSet {
    /// Creates a set from snapshot ranks.
    pub fn from_ranks(ranks: RoaringBitmap) -> Self {
        Self { ranks: Arc::new(ranks), names: Arc::default() }
    }

    /// Returns the intersection of the two sets.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        Self {
            ranks: Arc::new(&*self.ranks & &*other.ranks),
            names: Arc::new(self.names.intersection(&other.names).cloned().collect()),
        }
    }

    /// Returns the union of the two sets.
    #[must_use]
    pub fn unite(&self, other: &Self) -> Self {
        Self {
            ranks: Arc::new(&*self.ranks | &*other.ranks),
            names: Arc::new(self.names.union(&other.names).cloned().collect()),
        }
    }

    /// Returns the topics that are in this set but not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self {
            ranks: Arc::new(&*self.ranks - &*other.ranks),
            names: Arc::new(self.names.difference(&other.names).cloned().collect()),
        }
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.ranks.is_empty() && self.names.is_empty()
    }
}
