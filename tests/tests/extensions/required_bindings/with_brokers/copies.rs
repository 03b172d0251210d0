//! Copies in retry and dead-letter topics whose names do not give their source away.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::copies::check;

#[test]
fn gateway_copies_bring_the_bindings_of_their_source() {
    check(Mode::Gateway);
}
