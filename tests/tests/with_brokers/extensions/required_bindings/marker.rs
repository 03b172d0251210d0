//! A marker in hidden fields reaches no restricted role, in any byte.

use crate::with_clients::extensions::required_bindings::Mode;
use crate::with_clients::extensions::required_bindings::marker::check;

#[test]
fn gateway_shows_no_restricted_role_the_marker() {
    check(Mode::Gateway);
}
