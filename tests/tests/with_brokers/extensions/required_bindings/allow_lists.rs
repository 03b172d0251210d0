//! Allow lists, and the filters behind them.

use crate::with_clients::extensions::required_bindings::Mode;
use crate::with_clients::extensions::required_bindings::allow_lists::check;

#[test]
fn gateway_allow_list_hides_the_rest_and_pauses_filters_that_need_it() {
    check(Mode::Gateway);
}
