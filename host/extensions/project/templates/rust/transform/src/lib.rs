//! Masks the digits in text messages.

use weir_plugin_api::{Changes, Config, Error, Field, Fields, Message, MessageTransform, export};

#[derive(Config)]
struct Transform {
    /// The text that replaces each digit.
    #[config(default = "*")]
    mask: String,
}

impl MessageTransform for Transform {
    type Config = Self;
    const CLASS: &'static str = "{{class}}";
    const READS: Fields = Fields::of(Field::Payload);

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn transform(&mut self, message: &Message<'_>) -> Result<Changes, Error> {
        let payload = message.payload()?;
        let masked = str::from_utf8(&payload)?.replace(char::is_numeric, &self.mask);
        Ok(Changes::new().payload(masked).remove_property("user"))
    }
}

export!(transform Transform);

#[cfg(test)]
mod tests;
