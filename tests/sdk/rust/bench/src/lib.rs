//! The benchmark's baseline for two properties.

use weir_plugin_api::{Error, Fields, Message, MessageFilter, Verdict, export};

struct Filter;

impl MessageFilter for Filter {
    type Config = ();
    const CLASS: &'static str = "bench.Rust";
    const READS: Fields = Fields::number("priority").and_property("region");

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let is_urgent = message.number("priority").is_some_and(|priority| priority > 7);
        Ok(Verdict::accept_if(is_urgent && message.property("region") == Some("eu")))
    }
}

export!(Filter);
