//! Route rewriting: replaces the broker addresses in name server responses with weir's proxy addresses.
//! Clients then connect to weir, and consumers with a class filter use the same address as their filter
//! server.

use std::net::SocketAddr;

use futures_util::future::{FutureExt as _, select_ok};
use weir_wire::rocketmq::body::{BrokerData, ClusterInfo, KeyFormat, RouteData};
use weir_wire::rocketmq::json::{JsonError, from_body};
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use super::{Relay, error_response};
use crate::gateway::name_servers::{HEDGE_DELAY, REQUEST_TIMEOUT};

impl Relay {
    /// Serves a request that reads from a name server. If this connection's does not answer soon, the others are asked too.
    pub(super) async fn ask_name_server(&self, request: &Frame) -> Frame {
        let own = async { self.upstream.call(request, REQUEST_TIMEOUT).await.map_err(std::io::Error::other) };
        let any = async {
            tokio::time::sleep(HEDGE_DELAY).await;
            self.gateway.ask_name_servers(request).await
        };
        let response = match select_ok([own.boxed(), any.boxed()]).await {
            Ok((response, _)) => response,
            Err(error) => return error_response(request, format!("the name server request failed: {error}")),
        };
        if response.code != ResponseCode::Success.number() {
            return response;
        }
        let standard = request.fields.read::<Option<bool>>("acceptStandardJsonOnly");
        let keys = KeyFormat::for_client(request.version, standard == Ok(Some(true)));
        if !self.gateway.deployment.initialized()
            && let Err(reason) = self.gateway.refresh_brokers().await
        {
            return error_response(request, reason);
        }
        let body = match RequestCode::of(request.code) {
            Some(RequestCode::GetBrokerClusterInfo) => self.rewrite_cluster_info(&response, keys).await,
            Some(RequestCode::GetRouteInfoByTopic) => self.rewrite_topic_route(&response, keys).await,
            _ => return response,
        };
        match body {
            Ok(body) => Frame { body: body.into(), ..response },
            Err(error) => error_response(request, format!("invalid response from the name server: {error}")),
        }
    }

    async fn rewrite_topic_route(&self, response: &Frame, keys: KeyFormat) -> Result<Vec<u8>, JsonError> {
        let mut route: RouteData = from_body(&response.body)?;
        route.filter_server_table.clear();
        for broker in &mut route.broker_datas {
            self.substitute_proxies(broker).await;
            route
                .filter_server_table
                .extend(broker.broker_addrs.values().map(|proxy| (proxy.clone(), vec![proxy.clone()])));
        }
        Ok(route.to_body(keys))
    }

    async fn rewrite_cluster_info(&self, response: &Frame, keys: KeyFormat) -> Result<Vec<u8>, JsonError> {
        let mut info: ClusterInfo = from_body(&response.body)?;
        for broker in info.broker_addr_table.values_mut() {
            self.substitute_proxies(broker).await;
        }
        Ok(info.to_body(keys))
    }

    /// Replaces a broker's addresses with its proxy addresses, as this client sees them. An
    /// address without a proxy is omitted, because a client that connected to it directly would bypass its filter.
    async fn substitute_proxies(&self, broker: &mut BrokerData) {
        for (id, address) in std::mem::take(&mut broker.broker_addrs) {
            let Some(proxy) = self.gateway.proxy(&broker.broker_name, id, &address).await else { continue };
            let local = SocketAddr::new(self.local.ip(), proxy.local.port());
            broker.broker_addrs.insert(id, (self.gateway.options.advertise)(local));
        }
    }
}
