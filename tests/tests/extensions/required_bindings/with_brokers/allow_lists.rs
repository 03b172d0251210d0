//! Allow lists, and the filters behind them.

use crate::extensions::required_bindings::with_clients::Mode;
use crate::extensions::required_bindings::with_clients::allow_lists::check;

#[test]
fn gateway_allow_list_hides_the_rest_and_pauses_filters_that_need_it() {
    check(Mode::Gateway);
}
