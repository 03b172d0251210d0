//! The benchmark's baseline for two fields of a JSON payload.

use weir_plugin_api::{Error, Field, Fields, Message, MessageFilter, Verdict, export};

#[derive(serde::Deserialize)]
struct Order {
    priority: i64,
    region: String,
}

struct Filter;

impl MessageFilter for Filter {
    type Config = ();
    const CLASS: &'static str = "bench.RustJson";
    const READS: Fields = Fields::of(Field::Payload);

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let order: Order = message.json()?;
        Ok(Verdict::accept_if(order.priority > 7 && order.region == "eu"))
    }
}

export!(Filter);
