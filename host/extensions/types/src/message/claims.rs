//! Claims: the topics that a message names as its source.
//!
//! A Pulsar client sets the property `REAL_TOPIC` on the copy that it publishes for a retry or a dead letter. Java and Go keep
//! a value that they find, C++ and Python add another one, and services forward it to new messages. So a message can have
//! several claims, and none of them is proof.

use std::collections::{BTreeMap, BTreeSet};

use super::{Field, Messages};
use crate::TopicName;

/// The property that holds a claim.
pub const SOURCE_PROPERTY: &str = "REAL_TOPIC";

/// The base topics that one message claims.
pub type Claims = BTreeSet<TopicName>;

/// Returns the base topic that a value of [`SOURCE_PROPERTY`] names, if any. Pulsar's V5 API writes `topic://`, also for an
/// ordinary topic.
pub fn claimed_topic(value: &str) -> Option<TopicName> {
    let name = match value.strip_prefix("topic://") {
        Some(name) => TopicName::new(&format!("persistent://{name}")),
        None => TopicName::new(value),
    };
    name.ok().map(|name| name.base())
}

/// Returns the claims among the properties of one message.
pub fn claims_in(properties: &[(&str, &str)]) -> Claims {
    let values = properties.iter().filter(|(name, _)| *name == SOURCE_PROPERTY);
    values.filter_map(|(_, value)| claimed_topic(value)).collect()
}

pub(super) fn is_claim(field: &Field) -> bool {
    matches!(field, Field::Property(name) if **name == *SOURCE_PROPERTY)
}

impl<'a> Messages<'a> {
    /// Keeps all claims of a row whose properties repeat a name. Its column holds only the last value.
    pub fn keep_repeated_claims(&mut self, row: usize, properties: impl Iterator<Item = (&'a str, &'a str)>) {
        let values = properties.filter(|(name, _)| *name == SOURCE_PROPERTY);
        self.repeated_claims.extend(values.map(|(_, value)| (row as u32, value)));
    }

    /// Returns the rows that have claims, in order and grouped by those. There are none unless [`SOURCE_PROPERTY`] is read.
    pub fn copies(&self) -> BTreeMap<Claims, Vec<u32>> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        let Some(column) = self.fields().iter().position(is_claim) else { return copies };
        let last = (0..).take(self.len()).filter_map(|row| Some((row, self.text(row, column)?)));
        let mut values = Vec::from_iter(last.chain(self.repeated_claims.iter().copied()));
        values.sort_unstable();
        // Most copies of a batch have the same text, which is then parsed once.
        let mut by_text = BTreeMap::<_, Vec<_>>::new();
        for of_row in values.chunk_by(|one, next| one.0 == next.0) {
            let texts = Vec::from_iter(of_row.iter().map(|(_, text)| *text));
            by_text.entry(texts).or_default().push(of_row[0].0);
        }
        for (texts, rows) in by_text {
            let claims = Claims::from_iter(texts.into_iter().filter_map(claimed_topic));
            if !claims.is_empty() {
                copies.entry(claims).or_default().extend(rows);
            }
        }
        copies.values_mut().for_each(|rows| rows.sort_unstable());
        copies
    }
}
