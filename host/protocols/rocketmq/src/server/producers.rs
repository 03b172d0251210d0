//! Producer groups as heartbeats report them, for admin tools.
//!
//! Source: RocketMQ `ProducerManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{Header, ProducerGroup};

use super::errors::RequestError;
use super::peer::{Peer, Response};
use super::storage::now;

/// The clients with producers, by connection.
#[derive(Default)]
pub(super) struct Producers(Mutex<BTreeMap<u64, Client>>);

struct Client {
    id: String,
    peer: Arc<Peer>,
    groups: BTreeSet<String>,
    /// The time of the last heartbeat, in milliseconds since the Unix epoch.
    last_heartbeat: i64,
}

impl Producers {
    pub(super) fn set(&self, peer: &Arc<Peer>, client: &str, groups: BTreeSet<String>) {
        let client = Client { id: client.to_owned(), peer: Arc::clone(peer), groups, last_heartbeat: now() };
        self.0.lock().insert(peer.id, client);
    }

    pub(super) fn leave_group(&self, connection: u64, group: &str) {
        if let Some(client) = self.0.lock().get_mut(&connection) {
            client.groups.remove(group);
        }
    }

    pub(super) fn leave(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }
}

impl Peer {
    /// Describes this connection in the format of the admin tools.
    pub(super) fn describe(&self, client: &str) -> Value {
        json!({
            "clientId": client, "clientAddr": self.remote.to_string(), "language": self.language.lock().name(),
            "version": self.version.load(Ordering::Relaxed),
        })
    }

    /// Returns the connections of a producer group (request 204).
    pub(super) fn producer_connections(&self, frame: &Frame) -> Result<Response, RequestError> {
        let ProducerGroup { producer_group: group } = ProducerGroup::read(&frame.fields)?;
        let clients = self.service.producers.0.lock();
        let members = clients.values().filter(|client| client.groups.contains(&group));
        let connections: Vec<Value> = members.map(|client| client.peer.describe(&client.id)).collect();
        if connections.is_empty() {
            return Err(RequestError::invalid(format!("the producer group[{group}] not exist")));
        }
        Ok(Response::json(&json!({ "connectionSet": connections })))
    }

    /// Returns the connections of all producer groups (request 328).
    pub(super) fn all_producers(&self) -> Response {
        let clients = self.service.producers.0.lock();
        let mut groups = BTreeMap::<&str, Vec<Value>>::new();
        for client in clients.values() {
            let mut info = client.peer.describe(&client.id);
            info["remoteIP"] = client.peer.remote.to_string().into();
            info["lastUpdateTimestamp"] = client.last_heartbeat.into();
            client.groups.iter().for_each(|group| groups.entry(group).or_default().push(info.clone()));
        }
        Response::json(&json!({ "data": groups }))
    }
}
