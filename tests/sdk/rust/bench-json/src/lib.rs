//! The benchmark's filter on two fields of a JSON payload.

use weir_plugin_api::{Error, Fields, Message, MessageFilter, Verdict, export};

struct Filter;

impl MessageFilter for Filter {
    type Config = ();
    const CLASS: &'static str = "bench.RustJson";
    const READS: Fields = Fields::payload_number("priority").and_payload_text("region");

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let is_urgent = message.payload_number("priority").is_some_and(|priority| priority > 7);
        Ok(Verdict::accept_if(is_urgent && message.payload_text("region") == Some("eu")))
    }
}

export!(Filter);
