//! The rollback of a binding in a gateway.

use crate::admin::binding_history::with_clients::check_recovery;
use crate::cli::operator_commands::with_clients::Site;

#[test]
fn gateway_rollback_prints_the_command_that_recovers_messages() {
    check_recovery(&Site::gateway("rollback", |home| home));
}
