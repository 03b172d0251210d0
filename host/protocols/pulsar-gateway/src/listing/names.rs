//! The gateway's own requests for the names of a namespace's topics.

use std::net::SocketAddr;

use weir_pulsar_common::RequestError;
use weir_wire::pulsar::command::{
    Command, CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

use crate::cluster::Cluster;
use crate::cluster::rest::Rest;
use crate::cluster::side_connection::{SideConnection, unexpected};

/// Asks a broker, or any one. Of the non-persistent topics, it lists only those that it owns and that are in use.
pub(super) async fn of_broker(
    cluster: &Cluster,
    broker: Option<SocketAddr>,
    request: CommandGetTopicsOfNamespace,
) -> Result<CommandGetTopicsOfNamespaceResponse, RequestError> {
    let credentials = cluster.own_credentials().await?;
    let socket = match broker {
        Some(address) => cluster.connect_to(&address.to_string(), credentials.presenter).await?,
        None => cluster.connect_to_any(credentials.presenter).await?,
    };
    match SideConnection::open(socket, &credentials).await?.request(request).await? {
        Command::GetTopicsOfNamespaceResponse(response) => Ok(response),
        other => Err(unexpected(&other)),
    }
}

/// Lists as the cluster's admin API does, with the non-persistent topics of all brokers, even idle ones. Without an admin
/// URL, asks any broker.
pub(super) async fn of_cluster(
    cluster: &Cluster,
    rest: &Rest,
    request: CommandGetTopicsOfNamespace,
) -> Result<CommandGetTopicsOfNamespaceResponse, RequestError> {
    if request.mode() == TopicsMode::Persistent || !rest.has_url() {
        return of_broker(cluster, None, request).await;
    }
    let path = format!("non-persistent/{}", request.namespace);
    let mut topics = Vec::new();
    if request.mode() == TopicsMode::All {
        let mode = Some(TopicsMode::Persistent.into());
        let persistent = CommandGetTopicsOfNamespace { mode, topics_hash: None, ..request };
        topics = of_broker(cluster, None, persistent).await?.topics;
    }
    // As on some brokers, a missing namespace has no topics.
    topics.extend(rest.get_path::<Vec<String>>(&path, None).await?.unwrap_or_default());
    Ok(CommandGetTopicsOfNamespaceResponse { topics, ..CommandGetTopicsOfNamespaceResponse::default() })
}
