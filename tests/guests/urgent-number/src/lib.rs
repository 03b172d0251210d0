//! Variant of `urgent-west` in which the host parses the priority as a number. Benchmarks compare the two.

use weir_plugin_api::{Error, Fields, Message, MessageFilter, Verdict, export};

struct UrgentNumber;

impl MessageFilter for UrgentNumber {
    type Config = ();
    const CLASS: &'static str = "demo.UrgentNumber";
    const READS: Fields = Fields::property("region").and_number("priority");

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let urgent = || message.number("priority").is_some_and(|priority| priority > 3);
        Ok(Verdict::accept_if(message.property("region") == Some("us-west") && urgent()))
    }
}

export!(UrgentNumber);
