//! Test filter that delivers to each consumer the messages of its region, and filters out messages that are
//! redelivered too often.

use std::time::Duration;

use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Verdict, export};

/// Conditions for filtering out a message.
#[derive(Config)]
struct Region {
    /// Redelivery count at which a message is filtered out.
    #[config(default = 3)]
    redeliveries: i64,
    /// Payload suffix for which a message is filtered out. Ignored if empty.
    #[config(default)]
    but: String,
    /// Whether a consumer's region is its role, instead of its property.
    #[config(default)]
    by_role: bool,
}

impl MessageFilter for Region {
    type Config = Self;
    const CLASS: &'static str = "demo.Region";
    const READS: Fields =
        Fields::property("region").and(Field::ConsumerProperty("region")).and(Field::RedeliveryCount);

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn reads(&self) -> Fields {
        let reads = if self.but.is_empty() { Self::READS } else { Self::READS.and(Field::Payload) };
        if self.by_role { reads.and_role() } else { reads }
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        if message.redelivery_count() >= Some(self.redeliveries) {
            return Ok(Verdict::Reject);
        }
        if !self.but.is_empty() && message.payload()?.ends_with(self.but.as_bytes()) {
            return Ok(Verdict::Reject);
        }
        let region = if self.by_role { message.role() } else { message.consumer_property("region") };
        Ok(match message.property("region") == region {
            true => Verdict::Accept,
            // The message is not for this consumer, so offer it to the next one.
            false => Verdict::Reschedule(Duration::ZERO),
        })
    }
}

export!(Region);
