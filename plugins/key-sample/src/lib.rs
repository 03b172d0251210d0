//! Filter that accepts a stable share of the keys, or the rest.
//!
//! Each key has a fixed position from 0 to below 100, and the sample has the keys below `percent`. Positions must never
//! change: two subscriptions that run different versions would both reject some keys.

use weir_plugin_api::{Config, Error, Field, Fields, Message, MessageFilter, Verdict, export};
use xxhash_rust::xxh3::xxh3_64;

/// Selects a stable share of the keys, or the rest.
#[derive(Config)]
struct KeySample {
    /// The share of keys in the sample, from 0 to 100. Messages without a key are in it only at 100.
    percent: f64,
    /// The messages to deliver: `sample` (the default) or `rest`. Give both sides the same `percent`.
    #[config(default = Side::Sample)]
    select: Side,
}

#[derive(Config, PartialEq)]
enum Side {
    Sample,
    Rest,
}

impl MessageFilter for KeySample {
    type Config = Self;
    const CLASS: &'static str = "plugins.KeySample";
    const READS: Fields = Fields::of(Field::Key).and_rocketmq();

    fn new(config: Self) -> Result<Self, Error> {
        if !(0.0..=100.0).contains(&config.percent) {
            return Err(Error::new(format_args!("percent is {}; it must be from 0 to 100", config.percent)));
        }
        Ok(config)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let is_sampled = key(message).map_or(self.percent == 100.0, |key| position(key) < self.percent);
        Ok(Verdict::accept_if(is_sampled == (self.select == Side::Sample)))
    }
}

/// Returns the key, or the first of a RocketMQ message's keys. An empty key counts as none, as it does for some clients.
fn key<'a>(message: &Message<'a>) -> Option<&'a str> {
    let key = message.key()?;
    match message.rocketmq() {
        Some(_) => key.split(' ').find(|key| !key.is_empty()),
        None => Some(key).filter(|key| !key.is_empty()),
    }
}

/// Returns a key's position, in steps of 0.0001.
///
/// Pulsar chooses partitions and Key_Shared consumers by other hashes, so a sample is spread over all of them.
fn position(key: &str) -> f64 {
    (xxh3_64(key.as_bytes()) % 1_000_000) as f64 / 10_000.0
}

export!(KeySample);

#[cfg(test)]
mod tests;
