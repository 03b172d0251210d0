//! Delivery context: what filters can read besides the message itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::{DeliveryContext, Field, Messages, TopicName};

use crate::decoder::DecodedRows;
use crate::schemas::{SchemaSource, Schemas};

/// The subscription for which messages are evaluated, as filters see it.
#[derive(Clone)]
pub struct SubscriptionContext {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// `None` for a replay that names no subscription.
    pub subscription: Option<Arc<str>>,
    /// The subscription's properties.
    pub properties: Arc<BTreeMap<String, String>>,
    /// Finds the topic's schemas.
    pub schemas: Arc<dyn SchemaSource>,
}

impl SubscriptionContext {
    /// Looks up the schemas of `entries` if `fields` needs them. May block.
    ///
    /// # Errors
    /// See [`SchemaSource`].
    pub fn schemas_of<'a, V: DecodedRows + ?Sized + 'a>(
        &self,
        fields: &[Field],
        entries: impl IntoIterator<Item = &'a V>,
    ) -> Result<Schemas, String> {
        Schemas::load(&*self.schemas, &self.topic, fields, entries.into_iter().map(V::schema_version))
    }

    /// Appends the messages of an entry to a view.
    pub fn view<'a>(
        &'a self,
        decoded: &'a dyn DecodedRows,
        target: &'a DeliveryTarget,
        schemas: &'a Schemas,
        messages: &mut Messages<'a>,
    ) {
        decoded.view(&self.topic, messages);
        self.complete(decoded, target, schemas, messages);
    }

    /// Fills in the schema, the subscription and the target consumer of the entry that was appended last.
    pub(crate) fn complete<'a>(
        &'a self,
        decoded: &dyn DecodedRows,
        target: &'a DeliveryTarget,
        schemas: &'a Schemas,
        messages: &mut Messages<'a>,
    ) {
        let rows = messages.len() - decoded.len()..messages.len();
        schemas.fill(decoded, rows.start, messages);
        let identity = target.consumer.as_ref().map(|(_, identity)| identity);
        let context = DeliveryContext {
            subscription: self.subscription.as_deref(),
            properties: &self.properties,
            consumer: identity.map(|identity| (identity.name.as_str(), &identity.metadata)),
            role: identity.and_then(|identity| identity.role.as_deref()),
            redelivery_count: target.redelivery_count,
        };
        messages.fill_delivery_context(rows, &context);
    }
}

/// The intended consumer of an entry, if filters read it, and the redelivery count.
#[derive(Clone, Debug, Default)]
pub struct DeliveryTarget {
    /// The consumer's id and identity.
    pub consumer: Option<(u64, Arc<ConsumerIdentity>)>,
    /// The number of requested redeliveries.
    pub redelivery_count: u32,
}

/// A consumer, as filters see it.
#[derive(Debug)]
pub struct ConsumerIdentity {
    /// The consumer name.
    pub name: String,
    /// The consumer's metadata.
    pub metadata: BTreeMap<String, String>,
    /// The authenticated role of its connection, if any.
    pub role: Option<Arc<str>>,
}
