//! Copies in retry and dead-letter topics whose names do not give their source away.

use crate::with_clients::extensions::required_bindings::Mode;
use crate::with_clients::extensions::required_bindings::copies::check;

#[test]
fn gateway_copies_bring_the_bindings_of_their_source() {
    check(Mode::Gateway);
}
