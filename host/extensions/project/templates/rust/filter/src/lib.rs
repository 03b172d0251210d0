//! Accepts urgent messages.

use weir_plugin_api::{Config, Error, Fields, Message, MessageFilter, Verdict, export};

#[derive(Config)]
struct Filter {
    /// Messages with a higher priority than this are delivered.
    #[config(default = 5)]
    above: i64,
}

impl MessageFilter for Filter {
    type Config = Self;
    const CLASS: &'static str = "{{class}}";
    const READS: Fields = Fields::payload_number("priority");

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let priority = message.payload_number("priority");
        Ok(Verdict::accept_if(priority.is_some_and(|p| p > self.above)))
    }
}

export!(Filter);

#[cfg(test)]
mod tests;
