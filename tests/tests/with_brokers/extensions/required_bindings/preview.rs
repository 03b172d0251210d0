//! The preview of `bind`, `unbind`, `diff` and `apply`, on the real chains of subscriptions.

use crate::with_clients::extensions::required_bindings::Mode;
use crate::with_clients::extensions::required_bindings::preview::check;

#[test]
fn gateway_preview_covers_whole_chains() {
    check(Mode::Gateway);
}
