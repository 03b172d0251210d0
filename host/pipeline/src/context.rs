//! Delivery context: what filters can read besides the message itself.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use weir_types::{DeliveryContext, Messages, TopicName};

use crate::decoder::DecodedMessages;

/// The subscription for which messages are evaluated, as filters see it.
#[derive(Clone)]
pub struct SubscriptionContext {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// `None` for a replay that names no subscription.
    pub subscription: Option<Arc<str>>,
    /// The subscription's properties.
    pub properties: Arc<BTreeMap<String, String>>,
}

impl SubscriptionContext {
    /// Appends the messages of an entry to a view.
    pub fn view<'a>(
        &'a self,
        decoded: &'a dyn DecodedMessages,
        target: &'a DeliveryTarget,
        messages: &mut Messages<'a>,
    ) {
        let first = messages.len();
        decoded.view(&self.topic, messages);
        self.fill_delivery_context(first..messages.len(), target, messages);
    }

    /// Fills in the subscription and the target consumer for some rows of a view.
    pub(crate) fn fill_delivery_context<'a>(
        &'a self,
        rows: Range<usize>,
        target: &'a DeliveryTarget,
        messages: &mut Messages<'a>,
    ) {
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
