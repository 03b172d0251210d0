//! Creation of a dead-letter topic and its subscription.
//!
//! The client protocol comes first, because it needs fewer rights and works while the admin API is down. The admin
//! API creates what the namespace does not create automatically.

use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandSubscribe, InitialPosition};

use super::{SUBSCRIPTION, stored_in};
use crate::cluster::Cluster;
use crate::cluster::credentials::Credentials;
use crate::cluster::rest::Rest;
use crate::cluster::side_connection::SideConnection;

/// Number of consumer ids that [`subscribe_on`] may use, one for each subscription type.
pub(super) const IDS_PER_SUBSCRIBE: u64 = 4;

/// A dead-letter topic that retains its messages.
pub(super) struct Prepared {
    /// The topic or partition to publish to, and a connection to its owner.
    pub(super) topic: TopicName,
    pub(super) connection: SideConnection,
    pub(super) is_new: bool,
}

/// Ensures that a dead-letter topic and its subscription exist.
pub(super) async fn prepare(
    cluster: &Cluster,
    credentials: &Credentials,
    rest: &Rest,
    letters: &TopicName,
) -> Result<Prepared, RequestError> {
    let mut seed = SideConnection::to_any(cluster, credentials).await?;
    let partitions = seed.partitions(letters, false).await?;
    let (topic, is_new) = (stored_in(letters, partitions), partitions.is_none());
    let refusal = match subscribe(cluster, credentials, &topic).await {
        Ok(connection) => return Ok(Prepared { topic, connection, is_new }),
        Err(refusal) => refusal,
    };
    let create = async {
        // Some brokers report a missing topic as non-partitioned, so this is tried in any case.
        let created = rest.create(letters, &[], None).await;
        rest.create_subscription(&topic, SUBSCRIPTION).await.or_else(|error| created.and(Err(error)))
    };
    let Err(failure) = create.await else {
        let connection = SideConnection::to_owner(cluster, credentials, &topic).await?;
        return Ok(Prepared { topic, connection, is_new });
    };
    // The namespace may create only partitioned topics.
    if is_new && let Ok(partitions @ Some(1..)) = seed.partitions(letters, true).await {
        let topic = stored_in(letters, partitions);
        return Ok(Prepared { connection: subscribe(cluster, credentials, &topic).await?, topic, is_new });
    }
    let text = format!(
        "cannot subscribe ({}) or use the admin API ({}); create the topic with the subscription {SUBSCRIPTION}, \
         or make the role an admin of the tenant",
        refusal.text, failure.text
    );
    Err(RequestError::new(refusal.code, text))
}

/// Creates the subscription, and returns a connection to the topic's owner.
async fn subscribe(
    cluster: &Cluster,
    credentials: &Credentials,
    topic: &TopicName,
) -> Result<SideConnection, RequestError> {
    let mut connection = SideConnection::to_owner(cluster, credentials, topic).await?;
    subscribe_on(&mut connection, topic, 0, true).await?;
    Ok(connection)
}

/// Creates the subscription by using it briefly. The connection must not have used the ids from `consumer_id` on,
/// because a broker may answer for an earlier consumer.
pub(super) async fn subscribe_on(
    connection: &mut SideConnection,
    topic: &TopicName,
    consumer_id: u64,
    may_create_topic: bool,
) -> Result<(), RequestError> {
    let request = CommandSubscribe {
        topic: topic.to_string(),
        subscription: SUBSCRIPTION.to_owned(),
        consumer_id,
        initial_position: Some(InitialPosition::Earliest.into()),
        force_topic_creation: Some(may_create_topic),
        ..CommandSubscribe::default()
    };
    match connection.subscribe(request).await {
        Ok(consumer_id) => connection
            .request(CommandCloseConsumer { consumer_id, ..CommandCloseConsumer::default() })
            .await
            .map(drop),
        // It has a consumer, so it exists. The topic's limits on consumers have the same code, and prove nothing.
        Err(error) if error.code == ServerError::ConsumerBusy && !error.text.contains("Topic reached") => {
            Ok(())
        }
        Err(error) => Err(error),
    }
}
