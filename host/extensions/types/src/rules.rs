//! What the host can learn from the built-in classes about their rules and expressions.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_schema::decode::Format;

/// A rule, as reports name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleName {
    /// Its path, or `property NAME`.
    pub text: String,
    /// Whether some topics of its binding may lack it.
    pub is_optional: bool,
}

/// How often each rule has found a value in some messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleMatches {
    /// The rules.
    pub rules: Arc<[RuleName]>,
    /// One for each rule.
    pub counts: Vec<RuleCounts>,
}

/// How often one rule has found a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts {
    /// The messages in which it could have. That excludes tombstones, and those in which its path leads through a null or
    /// an empty list.
    pub messages: u64,
    /// The messages in which it has found a value other than null.
    pub matches: u64,
}

impl RuleCounts {
    /// Returns whether the rule has found nothing, although it could have.
    pub fn is_unmatched(self) -> bool {
        self.messages > 0 && self.matches == 0
    }
}

impl RuleMatches {
    /// Adds the matches in further messages. Those of other rules take the place of these.
    pub fn add(&mut self, other: &Self) {
        if self.rules != other.rules {
            return self.clone_from(other);
        }
        for (sum, counts) in self.counts.iter_mut().zip(&other.counts) {
            sum.messages += counts.messages;
            sum.matches += counts.matches;
        }
    }

    /// Returns each rule with its counts.
    pub fn iter(&self) -> impl Iterator<Item = (&RuleName, RuleCounts)> {
        self.rules.iter().zip(self.counts.iter().copied())
    }
}

/// A property, or a field of the payload, that a built-in filter reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadName {
    /// The name of the property.
    Property(Arc<str>),
    /// The field as the expression names it.
    Payload(String),
}

/// What is known of the payloads of a topic.
#[derive(Clone, Debug)]
pub struct TopicSchemas {
    /// The name for error messages.
    pub name: String,
    /// The format of a message without a schema version.
    pub latest: Arc<Format>,
    /// The formats of the stored versions.
    pub versions: Vec<Arc<Format>>,
    /// The paths that recent messages are known to have. JSON can have other names than its schema.
    pub seen: BTreeSet<String>,
}

impl TopicSchemas {
    /// Describes a topic of which only the latest format is known.
    pub fn new(name: impl Into<String>, latest: Arc<Format>) -> Self {
        Self { name: name.into(), latest, versions: Vec::new(), seen: BTreeSet::new() }
    }
}

/// The type of a literal, or of a JSON value that can be compared with one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are those of JSON")]
pub enum JsonType {
    Bool,
    Number,
    String,
}
