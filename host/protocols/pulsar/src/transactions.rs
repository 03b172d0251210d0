//! Transaction commands, which weir does not support. A client learns this when it queries the number of
//! coordinators. If it continues, each request gets an error in the response type that the client expects.

use weir_pulsar_common::RequestError;
use weir_wire::pulsar::command::{
    Command, CommandAddPartitionToTxnResponse, CommandAddSubscriptionToTxnResponse,
    CommandEndTxnOnPartitionResponse, CommandEndTxnOnSubscriptionResponse, CommandEndTxnResponse,
    CommandNewTxnResponse, CommandTcClientConnectResponse,
};

/// The topic whose partitions are the transaction coordinators.
///
/// Source: Pulsar `SystemTopicNames.TRANSACTION_COORDINATOR_ASSIGN`.
pub(super) const COORDINATOR_TOPIC: &str = "persistent://pulsar/system/transaction_coordinator_assign";

/// Returns the error response for a transaction command, or `None` for any other command.
pub(super) fn error_response(command: &Command) -> Option<Command> {
    let RequestError { code, text, .. } = RequestError::transactions();
    let (error, message) = (Some(code as i32), Some(text));
    macro_rules! reject {
        ($request:ident, $response:ident) => {
            $response {
                request_id: $request.request_id,
                txnid_least_bits: $request.txnid_least_bits,
                txnid_most_bits: $request.txnid_most_bits,
                error,
                message,
            }
            .into()
        };
    }
    Some(match command {
        Command::TcClientConnectRequest(request) => {
            CommandTcClientConnectResponse { request_id: request.request_id, error, message }.into()
        }
        Command::NewTxn(request) => {
            let request_id = request.request_id;
            CommandNewTxnResponse { request_id, error, message, ..Default::default() }.into()
        }
        Command::AddPartitionToTxn(request) => reject!(request, CommandAddPartitionToTxnResponse),
        Command::AddSubscriptionToTxn(request) => reject!(request, CommandAddSubscriptionToTxnResponse),
        Command::EndTxn(request) => reject!(request, CommandEndTxnResponse),
        Command::EndTxnOnPartition(request) => reject!(request, CommandEndTxnOnPartitionResponse),
        Command::EndTxnOnSubscription(request) => reject!(request, CommandEndTxnOnSubscriptionResponse),
        _ => return None,
    })
}
