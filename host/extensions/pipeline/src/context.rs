//! Delivery context: what filters can read besides the message itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_schema::Schema;
use weir_schema::decode::{Format, FormatSpec, has_moved_fields};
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

    /// Marks the Avro copies that also fit a schema version of their source which orders the fields differently. Python and
    /// Go label a copy with their consumer's schema, whatever it was written with. May block.
    ///
    /// # Errors
    /// See [`SchemaSource`].
    pub fn mark_mislabelled(
        &self,
        messages: &mut Messages<'_>,
        is_wanted: impl Fn(&TopicName) -> bool,
    ) -> Result<(), String> {
        if messages.encodings().is_empty() {
            return Ok(());
        }
        let (mut result, mut doubtful) = (Ok(()), Vec::new());
        for (claims, rows) in messages.copies() {
            let labelled = |row: u32| {
                let format = messages.encodings()[row as usize].format.filter(|it| it.is_avro())?;
                Some((row, format.spec().writer.as_ref().or(format.spec().latest.as_ref())?))
            };
            let rows = Vec::from_iter(rows.into_iter().filter_map(labelled));
            for source in claims.iter().filter(|source| !rows.is_empty() && is_wanted(source)) {
                // Every source is asked for, so that the next attempt has them all.
                let versions = self.schemas.versions_of_source(source).unwrap_or_else(|reason| {
                    result = Err(reason);
                    None
                });
                for run in rows.chunk_by(|one, next| Arc::ptr_eq(one.1, next.1)) {
                    let rivals = versions.as_ref().map(|versions| rivals_of(run[0].1, versions));
                    let is_doubtful = |row: &u32| match (&rivals, messages.encoded(*row)) {
                        (Some(rivals), Ok((_, message))) => {
                            rivals.iter().any(|it| it.misfit(&message).is_none())
                        }
                        _ => true,
                    };
                    doubtful.extend(run.iter().map(|(row, _)| *row).filter(is_doubtful));
                }
            }
        }
        for row in doubtful {
            messages.encodings_mut(0)[row as usize].may_be_mislabelled = true;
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

/// Returns the formats of the versions that order the fields differently from the schema that a copy names.
fn rivals_of(label: &Schema, versions: &[(u64, Arc<Schema>)]) -> Vec<Arc<Format>> {
    let rivals =
        versions.iter().filter(|(_, own)| has_moved_fields(own, label) && has_moved_fields(label, own));
    rivals
        .map(|(_, own)| Format::cached(FormatSpec { writer: Some(Arc::clone(own)), ..FormatSpec::default() }))
        .collect()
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
