//! Whether bytes are a value of a schema, as a typed consumer needs them.

use super::Format;
use crate::decode::{Budget, MAX_STEPS, RawMessage, Selection, Undecodable};

impl Format {
    /// Returns why a payload is no value of its schema. Returns `None` if it is one, or if there is no schema.
    ///
    /// A consumer has no fallback, so unlike [`payload`](Self::payload), this does not try JSON in place of the schema.
    pub fn misfit(&self, message: &RawMessage<'_>) -> Option<Undecodable> {
        let has_descriptors = self.spec.settings.as_ref().is_some_and(|it| it.protobuf.is_some());
        if self.spec.writer.is_none() && self.spec.latest.is_none() && !has_descriptors {
            return None;
        }
        let data = match self.value_bytes(message) {
            Ok(data) => data?,
            Err(error) => return Some(error),
        };
        let mut budget = Budget::default();
        match self.value.decode(data, &Selection::Whole, &mut budget, "payload") {
            // A large value is checked for its structure alone, because skipping costs no steps.
            Err(_) if budget.spent > MAX_STEPS => {
                self.value.decode(data, &Selection::default(), &mut Budget::default(), "payload").err()
            }
            decoded => decoded.err(),
        }
    }
}
