//! Route rewriting: replaces the broker addresses in name server responses with weir's proxy addresses.
//! Clients then connect to weir, and consumers with a class filter use the same address as their filter
//! server.

use std::net::SocketAddr;
use std::time::Duration;

use weir_wire::rocketmq::body::{BrokerData, ClusterInfo, KeyFormat, RouteData};
use weir_wire::rocketmq::json::{JsonError, from_body};
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use super::{Relay, error_response};

/// Timeout for a name server request. Clients wait three or five seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Relay {
    /// Serves a topic route or cluster info request (codes 105 and 106).
    pub(super) async fn route(&self, code: RequestCode, request: &Frame) -> Frame {
        let response = match self.upstream.call(request, REQUEST_TIMEOUT).await {
            Ok(response) => response,
            Err(error) => return error_response(request, format!("the name server request failed: {error}")),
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
        let proxies = route.broker_datas.iter_mut().flat_map(|broker| self.substitute_proxies(broker));
        route.filter_server_table = proxies.map(|proxy| (proxy.clone(), vec![proxy])).collect();
        Ok(route.to_body(keys))
    }

    fn rewrite_cluster_info(&self, response: &Frame, keys: KeyFormat) -> Result<Vec<u8>, JsonError> {
        let mut info: ClusterInfo = from_body(&response.body)?;
        for broker in info.broker_addr_table.values_mut() {
            self.substitute_proxies(broker);
        }
        Ok(info.to_body(keys))
    }

    /// Replaces a broker's addresses with its proxy addresses, as this client sees them, and returns them. An
    /// address without a proxy is omitted, because a client that connected to it directly would bypass its filter.
    fn substitute_proxies(&self, broker: &mut BrokerData) -> Vec<String> {
        broker.broker_addrs.retain(|id, address| {
            let Some(proxy) = self.gateway.proxy(&broker.broker_name, *id, address) else { return false };
            *address = (self.gateway.options.advertise)(SocketAddr::new(self.local.ip(), proxy.local.port()));
            true
        });
        broker.broker_addrs.values().cloned().collect()
    }
}
