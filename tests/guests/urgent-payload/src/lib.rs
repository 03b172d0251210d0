//! Variant of `urgent-west` that also reads the payload. Benchmarks compare the two.

use weir_plugin_api::{Error, Field, Fields, Message, MessageFilter, Verdict, export};

struct UrgentPayload;

impl MessageFilter for UrgentPayload {
    type Config = ();
    const CLASS: &'static str = "demo.UrgentPayload";
    const READS: Fields = Fields::property("region").and_number("priority").and(Field::Payload);

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let urgent = || message.number("priority").is_some_and(|priority| priority > 3);
        let passes = message.property("region") == Some("us-west") && urgent();
        Ok(Verdict::accept_if(passes && message.payload()?.starts_with(b"{")))
    }
}

export!(UrgentPayload);
