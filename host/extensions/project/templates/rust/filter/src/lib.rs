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
        // A reject is permanent. After an error, weir keeps the message.
        let Some(priority) = message.payload_number("priority") else {
            return Err(Error::new("the message has no priority"));
        };
        Ok(Verdict::accept_if(priority > self.above))
    }
}

export!(Filter);

#[cfg(test)]
mod tests;
