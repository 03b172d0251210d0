//! Test transform that overwrites a text in payloads, and misbehaves as the property `mask` says.

use weir_plugin_api::{Changes, Config, Error, Field, Fields, Message, MessageTransform, export};

#[derive(Config)]
struct Mask {
    /// The text to overwrite with asterisks. Without one, the output is a copy of the input.
    #[config(default)]
    text: String,
}

impl MessageTransform for Mask {
    type Config = Self;
    const CLASS: &'static str = "demo.Mask";
    const READS: Fields = Fields::property("mask").and(Field::Payload);

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn transform(&mut self, message: &Message<'_>) -> Result<Changes, Error> {
        let mut payload = message.payload()?.into_owned();
        match message.property("mask") {
            Some("fail") => {
                return Err(Error::new(format!("cannot mask {}", String::from_utf8_lossy(&payload))));
            }
            Some("panic") => panic!("cannot mask {}", String::from_utf8_lossy(&payload)),
            Some("grow") => return Ok(Changes::new().payload(vec![b' '; 6 << 20])),
            Some("label") => {
                return Ok(Changes::new().payload("").clear_properties().set_property("masked", "all"));
            }
            _ => {}
        }
        let text = self.text.as_bytes();
        for start in (0..payload.len()).filter(|_| !text.is_empty()) {
            if payload[start..].starts_with(text) {
                payload[start..][..text.len()].fill(b'*');
            }
        }
        Ok(Changes::new().payload(payload))
    }
}

export!(transform Mask);
