//! Schemas of messages, as filters read them. An entry carries only its schema's version.

use std::collections::BTreeMap;
use std::iter::repeat;
use std::sync::Arc;

use weir_types::{Field, Messages, TopicName};

use crate::decoder::DecodedMessages;

/// One version of a topic's schema.
#[derive(Debug, PartialEq, Eq)]
pub struct MessageSchema {
    /// The type as Pulsar's admin API names it, such as `AVRO`.
    pub kind: String,
    /// The definition as the producer sent it.
    pub definition: Vec<u8>,
}

/// Finds schemas by version.
pub trait SchemaSource: Send + Sync {
    /// Returns a version, or `None` if the topic has no such version. May block.
    ///
    /// # Errors
    /// Returns the reason if the answer is unknown. Delivery then pauses.
    fn get(&self, topic: &TopicName, version: u64) -> Result<Option<Arc<MessageSchema>>, String>;
}

/// The schemas of some entries of one topic, by version. A view borrows from them.
#[derive(Default)]
pub struct Schemas(pub BTreeMap<u64, Option<Arc<MessageSchema>>>);

impl Schemas {
    /// Returns the schema of an entry's messages.
    pub fn of(&self, entry: &dyn DecodedMessages) -> Option<&MessageSchema> {
        self.0.get(&entry.schema_version()?)?.as_deref()
    }

    /// Fills in the schema of `entry`, whose rows are the last of the view and start at `first`.
    pub(crate) fn fill<'a>(&'a self, entry: &dyn DecodedMessages, first: usize, messages: &mut Messages<'a>) {
        let Some(schema) = self.of(entry) else { return };
        messages.fill_text(&Field::SchemaType, first, &schema.kind);
        messages.fill_bytes(&Field::SchemaDefinition, first, repeat(Some(&*schema.definition)));
        messages.fill_numbers(
            &Field::SchemaVersion,
            first,
            repeat(entry.schema_version().map(u64::cast_signed)),
        );
    }
}

impl SchemaSource for Schemas {
    fn get(&self, _: &TopicName, version: u64) -> Result<Option<Arc<MessageSchema>>, String> {
        Ok(self.0.get(&version).cloned().flatten())
    }
}
