//! A new schema, or a serializer's own names, do not move a field out of a rule's reach.

use crate::with_clients::extensions::required_bindings::Mode;
use crate::with_clients::extensions::required_bindings::schemas::check;

#[test]
fn gateway_rules_follow_schemas_and_messages() {
    check(Mode::Gateway);
}
