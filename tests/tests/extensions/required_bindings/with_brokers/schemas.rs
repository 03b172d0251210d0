//! A new schema, or a serializer's own names, do not move a field out of a rule's reach.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::schemas::check;

#[test]
fn gateway_rules_follow_schemas_and_messages() {
    check(Mode::Gateway);
}
