//! Delivery context: what filters can read besides the message itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_schema::Schema;
use weir_schema::decode::has_moved_fields;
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

    /// Marks the Avro copies whose source has a schema version that orders the fields differently. Python and Go label a
    /// copy with their consumer's schema, whatever it was written with. May block.
    ///
    /// # Errors
    /// See [`SchemaSource`].
    pub fn mark_mislabelled(
        &self,
        messages: &mut Messages<'_>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for (row, source) in messages.sources() {
            let format =
                messages.encodings().get(row as usize).and_then(|it| it.format).filter(|it| it.is_avro());
            if let Some(label) = format.and_then(|it| it.spec().writer.as_ref().or(it.spec().latest.as_ref()))
            {
                copies.entry(source.to_owned()).or_default().push((row as usize, label));
            }
        }
        let mut result = Ok(());
        for (source, rows) in copies.into_iter().filter(|(source, _)| is_wanted(source)) {
            let Ok(source) = TopicName::new(&source) else { continue };
            // Every source is asked for, so that the next attempt has them all.
            let versions = self.schemas.versions_of_source(&source.base()).unwrap_or_else(|reason| {
                result = Err(reason);
                None
            });
            for run in rows.chunk_by(|one, next| Arc::ptr_eq(one.1, next.1)) {
                let label = run[0].1;
                let differs = |(_, own): &(u64, Arc<Schema>)| {
                    has_moved_fields(own, label) && has_moved_fields(label, own)
                };
                let is_doubtful = versions.as_ref().is_none_or(|all| all.iter().any(differs));
                run.iter()
                    .for_each(|(row, _)| messages.encodings_mut(0)[*row].may_be_mislabelled = is_doubtful);
            }
        }
        result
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
