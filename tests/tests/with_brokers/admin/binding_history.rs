//! The rollback of a binding in a gateway.

use crate::with_clients::admin::binding_history::check_recovery;
use crate::with_clients::cli::operator_commands::Site;

#[test]
fn gateway_rollback_prints_the_command_that_recovers_messages() {
    check_recovery(&Site::gateway("rollback", |home| home));
}
