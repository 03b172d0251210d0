//! Shared state setup from `gateway.state`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use weir_bucket::Bucket;
use weir_client::admin::model::GatewayInit;
use weir_commit::Committer;
use weir_registry::digest_of;
use weir_state::{Directories, SharedState, Stores};

use super::object_store::variables;
use super::security::AUDIT_DIR;
use crate::config::{Config, hash_key};

/// The subdirectory of the data directory that holds the last generation and the records of subscriptions.
pub(super) const STATE_DIR: &str = "state";

/// Why a gateway can rely on its state.
pub(super) const REQUIRED: &str = "a gateway's valid configuration has gateway.state";

/// The start of an executable that identifies it: it has the linker's build ID, and the size of each segment.
const EXECUTABLE_HEADER_BYTES: u64 = 4096;

/// Connects the host to the shared state, if one is configured. Blocks.
///
/// # Errors
/// Fails if the credentials are invalid or the data directory cannot be written. weir starts without the store.
pub(super) fn start(
    config: &Config,
    committer: &Arc<Committer>,
    joined: &OnceLock<SharedState>,
) -> anyhow::Result<Option<SharedState>> {
    let Some(bucket) = bucket(config)? else { return Ok(None) };
    let options = weir_state::Options {
        bucket,
        directories: directories(config),
        max_outage: config.gateway.state_max_outage,
        configured: configured(config),
        deployed: deployed(config)
            .inspect_err(
                |error| warn!(%error, "cannot tell whether other instances were deployed like this one"),
            )
            .ok(),
        committer: Arc::clone(committer),
        unshared: committer.stored().context("cannot read the stored bindings")?,
    };
    let state =
        SharedState::start(options, joined).context("cannot keep the shared state in storage.data")?;
    state.set_listing_rules(&json!(config.listing.rules));
    let instance = state.instance();
    info!(
        state = config.gateway.state,
        instance = instance.name,
        generation = instance.generation,
        "sharing is enabled"
    );
    Ok(Some(state))
}

/// Returns the parts of the configuration that decide verdicts and listings, for comparison with other instances.
fn configured(config: &Config) -> BTreeMap<String, String> {
    let canonical = |mut value: serde_json::Value| {
        value.sort_all_objects();
        value.to_string()
    };
    let mut bindings = Vec::from_iter(config.bindings().iter().flatten().map(|it| canonical(json!(it))));
    bindings.sort();
    let sections = [
        ("the bindings of the configuration file", json!(bindings)),
        ("listing.class or listing.config", json!([config.listing.class, config.listing.config])),
        ("broker.consumer-filters", json!(config.broker.consumer_filters)),
    ];
    let classes = config.extensions.iter().filter_map(|(class, extension)| {
        Some((format!("extensions.\"{class}\".config"), canonical(extension.config.clone()?)))
    });
    let payloads = config.payloads_summary().map(|summary| ("[[payloads]]".to_owned(), summary));
    let key =
        hash_key(config).ok().flatten().map(|key| ("plugins.hash-key-file".to_owned(), key.fingerprint()));
    classes
        .chain(payloads)
        .chain(key)
        .chain(sections.map(|(name, value)| (name.to_owned(), canonical(value))))
        .collect()
}

/// Returns the build of weir and the keys that loading depends on, for comparison with other instances.
fn deployed(config: &Config) -> anyhow::Result<BTreeMap<String, String>> {
    let mut header = Vec::new();
    File::open("/proc/self/exe")?.take(EXECUTABLE_HEADER_BYTES).read_to_end(&mut header)?;
    let mut trusted = Vec::new();
    for path in &config.plugins.trusted_keys {
        trusted.push(digest_of(&fs::read(path)?));
    }
    trusted.sort();
    let items = [
        ("the build of weir", digest_of(&header)),
        ("plugins.trusted-keys", trusted.concat()),
        ("plugins.hash-key-file", hash_key(config)?.map(|key| key.fingerprint()).unwrap_or_default()),
    ];
    Ok(items.map(|(name, value)| (name.to_owned(), value)).into())
}

fn directories(config: &Config) -> Directories {
    Directories {
        state: config.storage.data.join(STATE_DIR),
        audit: config.storage.data.join(AUDIT_DIR),
        registrations: config.gateway.former_registrations().map(Into::into),
    }
}

/// Returns where the embedded RocketMQ broker keeps what outlives its process.
pub(super) fn stores(config: &Config, state: Option<&SharedState>) -> anyhow::Result<Stores> {
    let local = || Stores::local(config.storage.data.join(STATE_DIR)).context("cannot write to storage.data");
    state.map_or_else(local, |state| Ok(state.stores()))
}

/// Creates the state in `gateway.state`, if that is set. A directory is created too, but not its parent, which may be
/// a missing volume. Blocks.
pub fn init(config: &Config) -> anyhow::Result<Option<GatewayInit>> {
    let Some(bucket) = bucket(config)?.map(Arc::new) else { return Ok(None) };
    bucket
        .create_directory()
        .with_context(|| format!("cannot create gateway.state {}", config.gateway.state))?;
    Ok(Some(weir_state::init(bucket)?))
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
