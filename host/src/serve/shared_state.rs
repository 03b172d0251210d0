//! Shared state setup from `gateway.state`.

use std::sync::Arc;

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use tracing::info;
use weir_filter::{Binding, Bindings};
use weir_listing::Listing;
use weir_state::{ChosenLister, SharedState};
use weir_store::Bucket;

use super::object_store::variables;
use crate::config::Config;

/// The subdirectory of the data directory that holds the last generation.
pub(super) const STATE_DIR: &str = "state";

/// Connects `bindings`, their registry and `listing` to the shared state, if one is configured. `stored` are the
/// bindings in the local store. Blocks.
///
/// # Errors
/// Fails if the credentials are invalid or the data directory cannot be written. weir starts without the store.
pub(super) fn start(
    config: &Config,
    bindings: &Arc<Bindings>,
    stored: Vec<Binding>,
    listing: Arc<Listing>,
    stored_lister: Option<ChosenLister>,
) -> anyhow::Result<Option<SharedState>> {
    let Some(bucket) = bucket(config)? else { return Ok(None) };
    let directory = config.storage.data.join(STATE_DIR);
    let options = weir_state::Options {
        bucket,
        directory,
        bindings: Arc::clone(bindings),
        unshared_bindings: stored,
        unshared_lister: stored_lister,
        activate_lister: Box::new(move |lister| listing.choose(lister.map(|it| (it.class, it.config)))),
    };
    let state = SharedState::start(options).context("cannot keep the shared state in storage.data")?;
    let instance = state.instance();
    info!(
        state = config.gateway.state,
        instance = instance.name,
        generation = instance.generation,
        "sharing is enabled"
    );
    Ok(Some(state))
}

/// Returns the store of `gateway.state`, if it is set, without contacting it.
pub(super) fn bucket(config: &Config) -> anyhow::Result<Option<Bucket>> {
    if config.gateway.state.is_empty() {
        return Ok(None);
    }
    let address = config.gateway.state.parse()?;
    Ok(Some(Bucket::open(&address, &variables(&address, &config.state_store())?).context("gateway.state")?))
}

/// Runs a listener once the state has been loaded, because it would deliver unfiltered without the bindings. Clients
/// wait in the socket's backlog until then.
pub(super) fn once_loaded<F: Future<Output = ()>>(
    state: Option<&SharedState>,
    stop: &CancellationToken,
    listener: F,
) -> impl Future<Output = ()> + use<F> {
    let (state, stop) = (state.cloned(), stop.clone());
    async move {
        if let Some(state) = state
            && stop.run_until_cancelled(state.loaded()).await.is_none()
        {
            return;
        }
        listener.await;
    }
}
