//! Test filter built against the next minor version of the contract, which adds one import and one export. It
//! checks that a host of the first minor version still loads it.

use weir_plugin_api::{Error, Fields, Message, MessageFilter, Verdict, export};

struct NextMinor;

impl MessageFilter for NextMinor {
    type Config = ();
    const CLASS: &'static str = "demo.NextMinor";
    const READS: Fields = Fields::property("do");

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        match message.property("do") {
            // Only a host of the next minor version implements this import.
            Some("batches") => Ok(Verdict::accept_if(batches() > 0)),
            other => Ok(Verdict::accept_if(other == Some("accept"))),
        }
    }
}

#[cfg(target_family = "wasm")]
fn batches() -> u64 {
    weir_plugin_api::component::v1_1::batches()
}

/// In the native ABI, the next minor version adds a library function but no host function.
#[cfg(not(target_family = "wasm"))]
fn batches() -> u64 {
    1
}

export!(next_minor NextMinor);
