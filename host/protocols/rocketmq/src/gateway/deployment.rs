//! The records of a deployment, which is all instances with one shared state.
//!
//! Clients keep a broker's address until they refresh their routes. If the brokers' ports may have been assigned
//! differently before, a request that does not name its broker is refused until then.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;
use weir_registry::digest_of;
use weir_state::Stores;
use weir_tasks::contain_async;

use super::{Gateway, Options};

/// Time within which all clients have asked weir for their routes again. RocketMQ: `pollNameServerInterval`, 30 seconds.
const ROUTE_REFRESH_TIME: Duration = Duration::from_secs(35);

/// Time within which consumers have also given up the queues of a broker that the new routes lack. Until then they use
/// its old address. RocketMQ: `RebalanceService.waitInterval`, 20 seconds.
const REBALANCE_TIME: Duration = Duration::from_secs(55);

/// That time for the address of a filter server, which the broker first passes to the name server.
const FILTER_SERVER_REFRESH_TIME: Duration = Duration::from_secs(70);

const RECORD_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The kinds of client that keep old routes for different times.
#[derive(Clone, Copy)]
pub(super) enum Sender {
    Producer,
    /// A consumer that pulls by class.
    ClassConsumer,
    Other,
}

pub(super) struct Deployment {
    /// Marks the deployment's messages in the retry queue. It is larger than the ID of any real queue.
    pub(super) id: i32,
    /// When this instance began to serve routes that may differ from those that clients have.
    new_routes_since: Option<Instant>,
}

impl Gateway {
    /// Reads or creates the deployment's records. The cluster lists `broker_names` different names.
    pub(super) async fn open_deployment(self: &Arc<Self>, broker_names: usize) -> io::Result<Deployment> {
        let Options { stores, has_used_directory, has_new_state, .. } = &self.options;
        let proposal = (RandomState::new().hash_one(&self.client_id) >> 34) as i32 | 1 << 30;
        let id = stores.claim("rocketmq/deployment".to_owned(), Some(proposal)).await?.unwrap_or(proposal);
        self.filters.share_uploaders(stores);
        let Some(port) = self.proxies.first_port else {
            return Ok(Deployment { id, new_routes_since: None });
        };
        // An instance with an address of its own has clients of its own, so each has a mark too.
        let marks = [
            (stores.clone(), format!("rocketmq/routes-{id}-{port}")),
            (stores.unshared(), format!("rocketmq/own-routes-{id}-{port}")),
        ];
        let (stores, mark) = &marks[usize::from(*has_used_directory)];
        // An empty data directory may have replaced another, and further brokers may be listed later. Only a new state
        // shows that no client has routes yet.
        let is_new_installation = *has_new_state && !has_used_directory && broker_names == 1;
        let is_known = is_new_installation || exists(stores, mark.clone()).await;
        if !is_known {
            warn!(
                seconds = REBALANCE_TIME.as_secs(),
                "the brokers' ports are not recorded yet; refusing requests that name no broker until clients \
                 have refreshed their routes"
            );
        }
        let (gateway, since) = (Arc::clone(self), Instant::now());
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if !is_known {
                sleep(REBALANCE_TIME).await;
                sleep_until(since + gateway.refresh_time(Sender::ClassConsumer)).await;
            }
            for (stores, mark) in marks {
                create(&stores, mark).await;
            }
        }));
        Ok(Deployment { id, new_routes_since: (!is_known).then_some(since) })
    }

    pub(super) fn deployment(&self) -> &Deployment {
        self.deployment.get().expect("no proxy opens before the deployment")
    }

    /// Returns whether a client may still take a proxy's address for that of another broker.
    pub(super) fn may_have_old_routes(&self, sender: Sender) -> bool {
        self.deployment().new_routes_since.is_some_and(|since| since.elapsed() < self.refresh_time(sender))
    }

    fn refresh_time(&self, sender: Sender) -> Duration {
        let is_filter_server = self.options.metrics.rocketmq_registrations.get() > 0;
        match sender {
            Sender::Producer => ROUTE_REFRESH_TIME,
            Sender::ClassConsumer if is_filter_server => FILTER_SERVER_REFRESH_TIME,
            Sender::ClassConsumer | Sender::Other => REBALANCE_TIME,
        }
    }

    /// Returns the name of the record that an instance has reached a broker with these settings.
    fn reached_mark(&self) -> String {
        let settings =
            format!("{} {}", self.options.name_servers.join(";"), self.options.connector.uses_tls());
        format!("rocketmq/reached-{}", digest_of(settings.as_bytes()))
    }

    /// Settings that have worked before are right, so an outage of the cluster keeps no instance out of service.
    pub(super) async fn load_readiness(&self) {
        if exists(&self.options.stores, self.reached_mark()).await {
            self.options.unready_reason.send_replace(None);
        }
    }

    /// Records that a broker has answered.
    pub(super) fn set_ready(&self) {
        if self.options.unready_reason.send_replace(None).is_some() {
            let (stores, mark) = (self.options.stores.clone(), self.reached_mark());
            self.tasks.spawn(
                self.stop.clone().run_until_cancelled_owned(async move { create(&stores, mark).await }),
            );
        }
    }

    /// Updates the reason of an instance that has never been ready.
    pub(super) fn explain_unready(&self, cause: &str) {
        self.options.unready_reason.send_modify(|reason| {
            if let Some(reason) = reason {
                *reason = format!(
                    "no broker of gateway.rocketmq-name-servers has answered yet: {cause}; run `weir gateway check`"
                );
            }
        });
    }
}

/// A mark that cannot be read counts as missing, which is the safe assumption.
async fn exists(stores: &Stores, mark: String) -> bool {
    matches!(claim(stores, mark, None).await, Ok(Some(_)))
}

async fn create(stores: &Stores, mark: String) {
    while let Err(error) = claim(stores, mark.clone(), Some(true)).await {
        warn!(mark, %error, "cannot write a record of the RocketMQ gateway; retrying");
        sleep(RECORD_RETRY_INTERVAL).await;
    }
}

async fn claim(stores: &Stores, mark: String, value: Option<bool>) -> io::Result<Option<bool>> {
    let claimed =
        contain_async("an access to a record of the RocketMQ gateway", stores.claim(mark, value)).await;
    claimed.map_err(io::Error::other)?
}
