//! What a filter may know of the way that a message takes: whose it is, who is offered it, and how often that was.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use weir_plugin_api::native::Slot;

use super::{Field, Messages};

/// For whom messages are judged.
#[derive(Clone, Copy, Debug)]
pub struct Offer<'a> {
    /// The subscription's name; `None` if it is nobody's.
    pub subscription: Option<&'a str>,
    /// What was said of it when it was made, or since.
    pub properties: &'a BTreeMap<String, String>,
    /// The consumer's name, and what it has told of itself; `None` if none is offered them.
    pub consumer: Option<(&'a str, &'a BTreeMap<String, String>)>,
    /// How often they were asked for again.
    pub redelivery_count: u32,
}

impl<'a> Messages<'a> {
    /// Offers what some rows, which nobody was offered yet, have in common of this.
    pub fn fill_offer(&mut self, rows: Range<usize>, offer: &Offer<'a>) {
        if !self.wanted.of_offer {
            return;
        }
        for field in Arc::clone(self.fields()).iter() {
            let cell = match field {
                Field::Subscription => offer.subscription.map(Slot::text),
                Field::SubscriptionProperty(name) => {
                    offer.properties.get(&**name).map(|text| Slot::text(text))
                }
                Field::Consumer => offer.consumer.map(|(consumer, _)| Slot::text(consumer)),
                Field::ConsumerProperty(name) => {
                    offer.consumer.and_then(|(_, said)| said.get(&**name)).map(|text| Slot::text(text))
                }
                Field::RedeliveryCount => Some(Slot::number(offer.redelivery_count.into())),
                _ => None,
            };
            if let Some(cell) = cell
                && let Some(slots) = self.named(field)
            {
                slots[rows.clone()].fill(cell);
            }
        }
    }
}
