//! Requests that change a name server. Name servers do not talk to each other, so a client sends a change to each one that
//! it knows. This client knows only weir.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;
use weir_wire::rocketmq::{Frame, ResponseCode};

use super::{Relay, error_response};
use crate::gateway::upstream::{DedicatedConnection, RequestError, ServerKind, Upstream};

/// Time allowed for each name server. `mqadmin` waits five seconds, and should learn which one has failed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

/// One client's connections for changes, by address. They last as long as its own, because a name server forgets a broker
/// when the connection of its registration ends. Locked only briefly.
#[derive(Default)]
pub(super) struct NameServerConnections(Mutex<HashMap<String, Arc<DedicatedConnection>>>);

impl Relay {
    /// Sends a request to every name server. Returns their response if they agree, and otherwise an error.
    pub(super) async fn change_name_servers(&self, request: &Frame) -> Frame {
        let addresses = &self.gateway.options.name_servers;
        let results =
            join_all(addresses.iter().map(|address| self.change_name_server(address, request))).await;
        if let Some(Ok(first)) = results.first()
            && results.iter().all(|result| result.as_ref().is_ok_and(|response| response.code == first.code))
        {
            return first.clone();
        }
        let failures = addresses.iter().zip(&results).filter_map(|(address, result)| match result {
            Ok(response) if response.code == ResponseCode::Success.number() => None,
            Ok(Frame { code, remark, .. }) => {
                Some(format!("{address}: code {code}, {:.255}", remark.as_deref().unwrap_or("no remark")))
            }
            Err(error) => Some(format!("{address}: {error}")),
        });
        let failures = Vec::from_iter(failures).join("; ");
        warn!(request = request.code, failures, "not every name server has confirmed a change");
        let remark = format!(
            "not every name server has confirmed the change ({failures}); the others may have applied it, so repeat it \
             when all are available"
        );
        error_response(request, remark)
    }

    /// Returns one name server's response. A one-way request succeeds once it is queued.
    async fn change_name_server(&self, address: &str, request: &Frame) -> io::Result<Frame> {
        let change = async {
            let connection = self.name_server_connection(address).await?;
            let result = if request.is_one_way() {
                let sent = connection.upstream.send_one_way(request).await;
                sent.map(|()| request.response(ResponseCode::Success, None))
            } else {
                connection.upstream.call(request, CHANGE_TIMEOUT).await
            };
            result.map_err(io::Error::other)
        };
        timeout(CHANGE_TIMEOUT, change)
            .await
            .unwrap_or_else(|_elapsed| Err(io::Error::other(RequestError::Timeout)))
    }

    async fn name_server_connection(&self, address: &str) -> io::Result<Arc<DedicatedConnection>> {
        let connections = &self.name_server_connections.0;
        connections.lock().retain(|_, connection| !connection.upstream.closed.is_cancelled());
        if let Some(connection) = connections.lock().get(address) {
            return Ok(Arc::clone(connection));
        }
        let opened =
            Upstream::connect_dedicated(ServerKind::NameServer, address, &self.gateway.options).await?;
        // Another request may have connected in the meantime.
        Ok(Arc::clone(connections.lock().entry(address.to_owned()).or_insert(Arc::new(opened))))
    }
}
