//! Accepts orders of at least one pallet within the EU, and two elsewhere.

use orders::Order;
use weir_plugin_api::{Error, Field, Fields, Message, MessageFilter, Verdict, export};

const PALLET: u64 = 48;

/// Counts in a loop, which the test makes endless.
fn full_pallets(quantity: u64) -> u64 {
    let (mut left, mut pallets) = (quantity, 0);
    while left >= PALLET {
        left = left.saturating_sub(PALLET);
        pallets += 1;
    }
    pallets
}

struct Filter;

impl MessageFilter for Filter {
    type Config = ();
    const CLASS: &'static str = "my.BulkOrders";
    const READS: Fields = Fields::of(Field::Payload);

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn judge(&mut self, message: &Message<'_>) -> Result<Verdict, Error> {
        let order = Order::parse(&message.payload()?)?;
        Ok(Verdict::accept_if(full_pallets(order.quantity()) >= if order.is_from_eu() { 1 } else { 2 }))
    }
}

export!(Filter);

#[cfg(test)]
mod tests;
