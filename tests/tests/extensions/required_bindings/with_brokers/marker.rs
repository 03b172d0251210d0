//! A marker in hidden fields reaches no restricted role, in any byte.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::marker::check;

#[test]
fn gateway_shows_no_restricted_role_the_marker() {
    check(Mode::Gateway);
}
