//! What consumers of exempt and restricted roles get, and which subscriptions they may use.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::roles::{
    idle_consumers_are_admitted_again_for_one_role, later_filters_and_copies_see_only_the_result,
    subscription_serves_one_kind_of_role,
};

#[test]
fn gateway_subscription_serves_one_kind_of_role() {
    subscription_serves_one_kind_of_role(Mode::Gateway);
}

#[test]
fn gateway_filters_and_copies_see_only_the_result() {
    later_filters_and_copies_see_only_the_result(Mode::Gateway);
}

#[test]
fn gateway_idle_consumers_are_admitted_again_for_one_role() {
    idle_consumers_are_admitted_again_for_one_role(Mode::Gateway);
}
