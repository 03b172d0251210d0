//! Route rewriting: replaces the broker addresses in name server responses with weir's proxy addresses.
//! Clients then connect to weir, and consumers with a class filter use the same address as their filter
//! server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use weir_wire::rocketmq::body::{BrokerData, ClusterInfo, Keys, RouteData};
use weir_wire::rocketmq::json::{JsonError, from_body};
use weir_wire::rocketmq::{Frame, RequestCode, ResponseCode};

use super::Gateway;
use super::relay::{Relay, refused};

/// Timeout for a name server request. Clients wait three or five seconds.
const PATIENCE: Duration = Duration::from_secs(5);

impl Relay {
    /// Serves a topic route or cluster info request (codes 105 and 106).
    pub(super) async fn route(&self, code: RequestCode, request: &Frame) -> Frame {
        let response = match self.remote.ask(request, PATIENCE).await {
            Ok(response) => response.frame,
            Err(unanswered) => {
                return refused(request, format!("the name server request failed: {unanswered}"));
            }
        };
        if response.code != ResponseCode::Success.number() {
            return response;
        }
        let standard = request.fields.read::<Option<bool>>("acceptStandardJsonOnly");
        let keys = Keys::of(request.version, standard == Ok(Some(true)));
        let body = match code {
            RequestCode::GetBrokerClusterInfo => self.cluster(&response, keys),
            _ => self.of_topic(&response, keys),
        };
        match body {
            Ok(body) => Frame { body: body.into(), ..response },
            Err(error) => refused(request, format!("invalid response from the name server: {error}")),
        }
    }

    fn of_topic(&self, response: &Frame, keys: Keys) -> Result<Vec<u8>, JsonError> {
        let mut route: RouteData = from_body(&response.body)?;
        let brokers = route.broker_datas.iter_mut();
        let doors = brokers.flat_map(|broker| self.gateway.put_doors(broker, self.local));
        route.filter_server_table = doors.map(|door| (door.clone(), vec![door])).collect();
        Ok(route.to_body(keys))
    }

    fn cluster(&self, response: &Frame, keys: Keys) -> Result<Vec<u8>, JsonError> {
        let mut info: ClusterInfo = from_body(&response.body)?;
        for broker in info.broker_addr_table.values_mut() {
            self.gateway.put_doors(broker, self.local);
        }
        Ok(info.to_body(keys))
    }
}

impl Gateway {
    /// Replaces a broker's addresses with its proxy addresses, as seen by a client that connected to `local`,
    /// and returns them. An address without a proxy is omitted, because a client that connected to it
    /// directly would bypass its filter.
    fn put_doors(self: &Arc<Self>, broker: &mut BrokerData, local: SocketAddr) -> Vec<String> {
        let addresses = std::mem::take(&mut broker.broker_addrs).into_iter();
        let doors: BTreeMap<i64, String> = addresses
            .filter_map(|(id, address)| {
                let door = self.door(&broker.broker_name, id, &address)?;
                Some((id, (self.options.advertise)(SocketAddr::new(local.ip(), door.local.port()))))
            })
            .collect();
        broker.broker_addrs = doors;
        broker.broker_addrs.values().cloned().collect()
    }
}
