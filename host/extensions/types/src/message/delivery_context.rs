//! Delivery context: the subscription, consumer and redelivery count that a filter can read.

use std::collections::BTreeMap;
use std::ops::Range;

use weir_plugin_api::native::Slot;

use super::built::to_json;
use super::{Column, Field, Messages};

/// The subscription and consumer for which messages are evaluated.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryContext<'a> {
    /// The subscription name, or `None` if there is no subscription.
    pub subscription: Option<&'a str>,
    /// The subscription's current properties.
    pub properties: &'a BTreeMap<String, String>,
    /// The consumer's name and properties, or `None` if there is no target consumer.
    pub consumer: Option<(&'a str, &'a BTreeMap<String, String>)>,
    /// The consumer's authenticated role, if any.
    pub role: Option<&'a str>,
    /// The number of redelivery requests for the messages.
    pub redelivery_count: u32,
}

impl<'a> Messages<'a> {
    /// Sets the delivery context fields of `rows`, which must not have been set before.
    pub fn fill_delivery_context(&mut self, rows: Range<usize>, context: &DeliveryContext<'a>) {
        if !self.projection.reads_delivery_context {
            return;
        }
        let property = |properties: &'a BTreeMap<String, String>, name: &str| {
            properties.get(name).map(|text| Slot::text(text))
        };
        for (field, column) in &self.projection.dense {
            let all = match field {
                Field::SubscriptionProperties => Some(context.properties),
                Field::ConsumerProperties => context.consumer.map(|(_, all)| all),
                _ => None,
            };
            if let (Some(all), Column::Built(cells)) = (all, &mut self.columns[*column]) {
                cells[rows.clone()].fill(Some(to_json(all.iter().map(|(name, value)| (&**name, &**value)))));
            }
            let cell = match field {
                Field::Subscription => context.subscription.map(Slot::text),
                Field::SubscriptionProperty(name) => property(context.properties, name),
                Field::Consumer => context.consumer.map(|(consumer, _)| Slot::text(consumer)),
                Field::ConsumerProperty(name) => context.consumer.and_then(|(_, all)| property(all, name)),
                Field::Role => context.role.map(Slot::text),
                Field::RedeliveryCount => Some(Slot::number(context.redelivery_count.into())),
                _ => None,
            };
            if let (Some(cell), Column::Slots(slots)) = (cell, &mut self.columns[*column]) {
                slots[rows.clone()].fill(cell);
            }
        }
    }
}
