//! Route rewriting: replaces the broker addresses in name server responses with weir's proxy addresses.
//! Clients then connect to weir, and consumers with a class filter use the same address as their filter
//! server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use weir_wire::rocketmq::body::{BrokerData, ClusterInfo, KeyFormat, RouteData};
use weir_wire::rocketmq::json::{JsonError, from_body};
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use super::{Relay, error_response};
use crate::gateway::Gateway;

/// Timeout for a name server request. Clients wait three or five seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Relay {
    /// Serves a topic route or cluster info request (codes 105 and 106).
    pub(super) async fn route(&self, code: RequestCode, request: &Frame) -> Frame {
        let response = match self.upstream.call(request, REQUEST_TIMEOUT).await {
            Ok(response) => response.frame,
            Err(error) => {
                return error_response(request, format!("the name server request failed: {error}"));
            }
        };
        if response.code != ResponseCode::Success.number() {
            return response;
        }
        let standard = request.fields.read::<Option<bool>>("acceptStandardJsonOnly");
        let keys = KeyFormat::for_client(request.version, standard == Ok(Some(true)));
        let body = match code {
            RequestCode::GetBrokerClusterInfo => self.rewrite_cluster_info(&response, keys),
            _ => self.rewrite_topic_route(&response, keys),
        };
        match body {
            Ok(body) => Frame { body: body.into(), ..response },
            Err(error) => error_response(request, format!("invalid response from the name server: {error}")),
        }
    }

    fn rewrite_topic_route(&self, response: &Frame, keys: KeyFormat) -> Result<Vec<u8>, JsonError> {
        let mut route: RouteData = from_body(&response.body)?;
        let brokers = route.broker_datas.iter_mut();
        let proxies = brokers.flat_map(|broker| self.gateway.substitute_proxies(broker, self.local));
        route.filter_server_table = proxies.map(|proxy| (proxy.clone(), vec![proxy])).collect();
        Ok(route.to_body(keys))
    }

    fn rewrite_cluster_info(&self, response: &Frame, keys: KeyFormat) -> Result<Vec<u8>, JsonError> {
        let mut info: ClusterInfo = from_body(&response.body)?;
        for broker in info.broker_addr_table.values_mut() {
            self.gateway.substitute_proxies(broker, self.local);
        }
        Ok(info.to_body(keys))
    }
}

impl Gateway {
    /// Replaces a broker's addresses with its proxy addresses, as seen by a client that connected to `local`,
    /// and returns them. An address without a proxy is omitted, because a client that connected to it
    /// directly would bypass its filter.
    fn substitute_proxies(self: &Arc<Self>, broker: &mut BrokerData, local: SocketAddr) -> Vec<String> {
        let addresses = std::mem::take(&mut broker.broker_addrs).into_iter();
        let proxies: BTreeMap<i64, String> = addresses
            .filter_map(|(id, address)| {
                let proxy = self.proxy(&broker.broker_name, id, &address)?;
                Some((id, (self.options.advertise)(SocketAddr::new(local.ip(), proxy.local.port()))))
            })
            .collect();
        broker.broker_addrs = proxies;
        broker.broker_addrs.values().cloned().collect()
    }
}
