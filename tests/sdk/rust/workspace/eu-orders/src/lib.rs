//! Accepts orders from the EU.

use orders::Order;
use weir_plugin_api::{Error, Field, Fields, Message, MessageFilter, Verdict, export};

struct Filter;

impl MessageFilter for Filter {
    type Config = ();
    const CLASS: &'static str = "my.EuOrders";
    const READS: Fields = Fields::of(Field::Payload);

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let order = Order::parse(&message.payload()?)?;
        Ok(Verdict::accept_if(order.is_from_eu()))
    }
}

export!(Filter);

#[cfg(test)]
mod tests;
