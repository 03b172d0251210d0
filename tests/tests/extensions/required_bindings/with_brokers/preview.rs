//! The preview of `bind`, `unbind`, `diff` and `apply`, on the real chains of subscriptions.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::preview::check;

#[test]
fn gateway_preview_covers_whole_chains() {
    check(Mode::Gateway);
}
