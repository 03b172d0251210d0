//! The permission that each command needs on the embedded broker, and the response that refuses it.
//!
//! The table has no default, so a new command does not compile until it has a row.

use weir_pulsar_common::RequestError;
use weir_types::access::Permission;
use weir_types::{NameError, NamespaceName, TopicName};
use weir_wire::pulsar::command::{
    Command, CommandError, CommandGetOrCreateSchemaResponse, CommandGetSchemaResponse,
    CommandLookupTopicResponse, CommandPartitionedTopicMetadataResponse, LookupType, MetadataLookupType,
};

/// Returns the permissions that a command needs. A producer, consumer or watch that it opens keeps needing the
/// first one.
///
/// # Errors
/// Fails if a name in the command is invalid.
pub(crate) fn required(command: &Command) -> Result<Vec<Permission>, NameError> {
    use Command as C;
    use Permission::{Consume, List, Lookup, Produce};
    let topic = TopicName::new;
    Ok(match command {
        C::LookupTopic(request) => vec![Lookup(topic(&request.topic)?)],
        C::PartitionedTopicMetadata(request) => vec![Lookup(topic(&request.topic)?)],
        C::GetSchema(request) => vec![Lookup(topic(&request.topic)?)],
        C::GetOrCreateSchema(request) => vec![Produce(topic(&request.topic)?)],
        C::Producer(request) => {
            let topic = topic(&request.topic)?;
            let initial = request.initial_subscription_name.clone().filter(|name| !name.is_empty());
            let consume = initial.map(|name| Consume(topic.clone(), Some(name)));
            [Produce(topic)].into_iter().chain(consume).collect()
        }
        C::Subscribe(request) => vec![Consume(topic(&request.topic)?, Some(request.subscription.clone()))],
        C::GetTopicsOfNamespace(request) => vec![List(NamespaceName::new(&request.namespace)?)],
        C::WatchTopicList(request) => vec![List(NamespaceName::new(&request.namespace)?)],

        // These concern the connection, or a producer, consumer or watch that it has been allowed to open.
        C::Connect(_) | C::AuthResponse(_) | C::Ping(_) | C::Pong(_)
        | C::Send(_) | C::CloseProducer(_)
        | C::Flow(_) | C::Ack(_) | C::RedeliverUnacknowledgedMessages(_) | C::Seek(_) | C::GetLastMessageId(_)
        | C::ConsumerStats(_) | C::Unsubscribe(_) | C::CloseConsumer(_)
        | C::WatchTopicListClose(_)
        // Transactions are refused for every role.
        | C::NewTxn(_) | C::AddPartitionToTxn(_) | C::AddSubscriptionToTxn(_) | C::EndTxn(_)
        | C::EndTxnOnPartition(_) | C::EndTxnOnSubscription(_) | C::TcClientConnectRequest(_)
        // Only servers send these, so they close the connection.
        | C::Connected(_) | C::AuthChallenge(_) | C::Success(_) | C::Error(_) | C::ProducerSuccess(_)
        | C::SendReceipt(_) | C::SendError(_) | C::Message(_) | C::AckResponse(_) | C::ReachedEndOfTopic(_)
        | C::ActiveConsumerChange(_) | C::ConsumerStatsResponse(_) | C::GetLastMessageIdResponse(_)
        | C::LookupTopicResponse(_) | C::PartitionedTopicMetadataResponse(_) | C::TopicMigrated(_)
        | C::GetTopicsOfNamespaceResponse(_) | C::WatchTopicListSuccess(_) | C::WatchTopicUpdate(_)
        | C::GetSchemaResponse(_) | C::GetOrCreateSchemaResponse(_) | C::NewTxnResponse(_)
        | C::AddPartitionToTxnResponse(_) | C::AddSubscriptionToTxnResponse(_) | C::EndTxnResponse(_)
        | C::EndTxnOnPartitionResponse(_) | C::EndTxnOnSubscriptionResponse(_) | C::TcClientConnectResponse(_) => {
            Vec::new()
        }
    })
}

/// Returns an error in the response type that the client expects for a command that needs a permission.
pub(crate) fn refusal(command: &Command, RequestError { code, text, .. }: RequestError) -> Command {
    let (error, message) = (Some(code as i32), Some(text.clone()));
    let request_id = match command {
        Command::LookupTopic(request) => {
            let (request_id, response) = (request.request_id, Some(LookupType::Failed as i32));
            return CommandLookupTopicResponse { request_id, response, error, message, ..Default::default() }
                .into();
        }
        Command::PartitionedTopicMetadata(request) => {
            let (request_id, response) = (request.request_id, Some(MetadataLookupType::Failed as i32));
            return CommandPartitionedTopicMetadataResponse {
                request_id,
                response,
                error,
                message,
                partitions: None,
            }
            .into();
        }
        Command::GetSchema(request) => {
            let (request_id, error_code, error_message) = (request.request_id, error, message);
            return CommandGetSchemaResponse { request_id, error_code, error_message, ..Default::default() }
                .into();
        }
        Command::GetOrCreateSchema(request) => {
            let (request_id, error_code, error_message) = (request.request_id, error, message);
            return CommandGetOrCreateSchemaResponse {
                request_id,
                error_code,
                error_message,
                ..Default::default()
            }
            .into();
        }
        Command::Producer(request) => request.request_id,
        Command::Subscribe(request) => request.request_id,
        Command::GetTopicsOfNamespace(request) => request.request_id,
        Command::WatchTopicList(request) => request.request_id,
        _ => weir_wire::pulsar::NO_REQUEST,
    };
    CommandError { request_id, error: code.into(), message: text }.into()
}
