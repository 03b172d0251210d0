//! Schema checks for a topic's producers and consumers.

use std::sync::Arc;

use weir_schema::{Compatibility, Schema, SchemaError, SchemaKind};

use super::Topic;
use crate::error::BrokerError;
use crate::schemas::check_size;
use crate::topic_core::TopicCore;

impl Topic {
    /// Registers a producer's schema and returns its version.
    ///
    /// # Errors
    /// Returns [`BrokerError::Schema`] if the schema is invalid or incompatible with the topic's schemas.
    pub async fn add_schema(&self, schema: Schema) -> Result<u64, BrokerError> {
        let add = move |core: &Arc<TopicCore>| {
            let rule = core.context.policies.rule(&core.name);
            core.context.schemas.add(&core.name, &schema, rule.schema_compatibility)
        };
        self.core().blocking("adding a schema", add).await
    }

    /// Checks that a consumer's schema can read the topic's messages. If the topic is unused and has no
    /// schema, registers the schema. [`SchemaKind::AutoConsume`] is always accepted.
    ///
    /// # Errors
    /// Returns [`BrokerError::Schema`] if the schema is invalid or incompatible.
    pub async fn check_schema(&self, schema: Schema) -> Result<(), BrokerError> {
        if schema.kind == SchemaKind::AutoConsume {
            return Ok(());
        }
        check_size(&schema)?;
        let is_used = self.is_used_without_schema() || self.core().last.borrow().is_some();
        let check = move |core: &Arc<TopicCore>| {
            let compatibility = core.context.policies.rule(&core.name).schema_compatibility;
            let schemas = &core.context.schemas;
            let (existing, _) = schemas.read(&core.name)?;
            if existing.is_empty() && !is_used {
                return schemas.add(&core.name, &schema, compatibility).map(drop);
            }
            if existing.is_empty() && compatibility != Compatibility::AlwaysCompatible {
                let reason = format!(
                    "Failed to add schema to an active topic with empty(BYTES) schema: new schema type {}",
                    schema.kind
                );
                return Err(SchemaError::Incompatible(reason).into());
            }
            let definitions: Vec<&Schema> = existing.iter().map(|existing| &existing.schema).collect();
            Ok(compatibility.check_reader(&definitions, &schema)?)
        };
        self.core().blocking("checking a schema", check).await
    }
}
