//! Where a change is planned, and for whom.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use weir_auth::{AuditLog, Caller};
use weir_bucket::Bucket;
use weir_commit::Committer;
use weir_filter::Bindings;
use weir_filter::consumer_filter::Allowed;
use weir_inspect::DryRuns;
use weir_listing::Listing;
use weir_registry::Registry;
use weir_state::SharedState;
use weir_types::access::Permission;

use crate::cluster::{Cluster, Groups};
use crate::error::{PlanError, PlanResult};
use crate::recovery::LocalRecoveries;

/// The parts of a running weir that planning uses. Cheap to clone.
#[derive(Clone)]
pub struct Instance {
    /// The Pulsar topics.
    pub cluster: Arc<dyn Cluster>,
    /// This instance's name, if it shares its state but has Pulsar topics of its own.
    pub own_broker: Option<String>,
    /// The RocketMQ groups, if that protocol is served.
    pub groups: Option<Arc<dyn Groups>>,
    /// Whether it is a gateway for RocketMQ, and none for Pulsar.
    pub is_rocketmq_gateway_only: bool,
    /// The active classes and tables.
    pub extensions: Arc<Registry>,
    /// The active bindings.
    pub bindings: Arc<Bindings>,
    /// The active lister.
    pub listing: Arc<Listing>,
    /// Changes those three.
    pub committer: Arc<Committer>,
    /// The state that it shares with others, if `gateway.state` is set.
    pub shared_state: Option<SharedState>,
    /// What it knows of the running recoveries.
    pub recoveries: Arc<LocalRecoveries>,
    /// Where changes are recorded.
    pub audit: AuditLog,
    /// The limit on concurrent scans of recent messages.
    pub scans: DryRuns,
    /// Cancelled on shutdown.
    pub stop: CancellationToken,
    /// Whether clients have roles.
    pub has_authentication: bool,
    /// `broker.consumer-filters`.
    pub consumer_filters: Allowed,
    /// `plugins.max-artifact-size`.
    pub max_artifact_size: u64,
}

/// Someone who asks an instance for something.
#[derive(Clone)]
pub struct Requester {
    /// The instance.
    pub instance: Instance,
    /// The identity.
    pub caller: Caller,
    /// Where the request comes from.
    pub address: SocketAddr,
    /// False if the caller's rights are unproven, because authentication is off and an admin token guards the bindings.
    pub may_bind: bool,
}

impl Instance {
    /// Runs work that compiles, calls an extension or uses the disk on a blocking thread.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Registry) -> T + Send + 'static,
    ) -> PlanResult<T> {
        let extensions = Arc::clone(&self.extensions);
        let done = tokio::task::spawn_blocking(move || work(&extensions)).await;
        done.map_err(|error| PlanError::internal(format!("the operation was aborted: {error}")))
    }

    /// Uses the shared state's store, or without one the data directory, on a blocking thread.
    pub(crate) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Bucket) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let audit = self.audit.clone();
        tokio::task::spawn_blocking(move || work(audit.store())).await?
    }

    /// Applies what other instances have just changed.
    pub(crate) async fn refresh(&self) -> PlanResult<()> {
        let Some(state) = self.shared_state.clone() else { return Ok(()) };
        self.blocking(move |_| state.refresh()).await?.map_err(PlanError::internal)
    }

    /// Returns its name among the instances that share a state.
    pub(crate) fn name(&self) -> Option<String> {
        self.shared_state.as_ref().map(|state| state.instance().name)
    }

    /// Returns the other instances, except those that are known to be unreachable.
    pub(crate) async fn live_peers(&self) -> Vec<String> {
        let Some(state) = &self.shared_state else { return Vec::new() };
        let (own, all) = (state.instance().name, state.instances().await);
        all.into_iter().filter(|it| it.name != own && !it.is_unreachable).map(|it| it.name).collect()
    }

    /// Returns the name of an instance that has an earlier release, and may be filtering.
    pub(crate) async fn earlier_peer(&self) -> PlanResult<Option<String>> {
        let Some(state) = self.shared_state.clone() else { return Ok(None) };
        self.blocking(move |_| state.earlier_instance()).await?.map_err(PlanError::internal)
    }
}

impl Requester {
    pub(crate) async fn has(&self, permission: &Permission) -> PlanResult<bool> {
        Ok(self.caller.is_superuser
            || self.instance.cluster.is_granted(self.caller.name(), permission).await?)
    }
}
