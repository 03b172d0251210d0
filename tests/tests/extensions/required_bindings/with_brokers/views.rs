//! Transforms for one subscription.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::views::check;

#[test]
fn gateway_gives_one_subscription_its_view() {
    check(Mode::Gateway);
}
