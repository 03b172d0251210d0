//! Filter that decodes Avro payloads with the Rust SDK, across schema versions.

use serde::Deserialize;
use weir_plugin_api::{Error, Field, Fields, Message, MessageFilter, Verdict, export, log};

#[derive(Deserialize)]
struct Order {
    amount: i64,
    /// The first schema version lacks this field.
    account: Option<String>,
}

struct LargeOrders;

impl MessageFilter for LargeOrders {
    type Config = ();
    const CLASS: &'static str = "demo.LargeOrders";
    const READS: Fields = Fields::of(Field::Payload).and_schema();

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let order: Order = message.avro()?;
        log::info(&format!("version {:?}", message.schema().and_then(|schema| schema.version)));
        Ok(Verdict::accept_if(order.amount > 7 && order.account.as_deref() != Some("a9")))
    }
}

export!(LargeOrders);
