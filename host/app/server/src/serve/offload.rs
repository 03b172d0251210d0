//! Object store setup from the `[offload]` section.

use anyhow::Context as _;
use tracing::{error, info};
use weir_broker::OffloadRule;
use weir_store::Store;
use weir_threshold::OffloadThresholds;

use super::object_store::variables;
use crate::config::{Config, Offload};

/// Attaches the configured object store to `store`. Without `offload.to`, ledgers stay on local disk.
///
/// # Errors
/// Fails if the address is invalid or the credentials file is unreadable. The object store is not contacted,
/// because weir can start without it, unless ledgers were previously offloaded to a different location.
pub(super) fn open(config: &Config, store: &Store) -> anyhow::Result<()> {
    let offload = &config.offload;
    if offload.to.is_empty() {
        if store.offload().has_remote_only_ledgers()? {
            error!("older messages are in an object store but offload.to is not set, so they cannot be read");
        } else if store.offload().is_used() {
            info!("offload.to is not set; offloaded ledgers are kept on local disk and read from there");
        }
        return Ok(());
    }
    let options =
        weir_store::OffloadOptions { cache_bytes: offload.cache.0, compression: offload.compression };
    let address = offload.to.parse()?;
    store
        .offload_to(&address, &variables(&address, &config.offload_store())?, options)
        .context("offload.to")?;
    info!(to = offload.to, "offloading is enabled");
    Ok(())
}

/// Returns the default offload options, for topics without an overriding policy.
pub(super) fn options(offload: &Offload) -> weir_broker::OffloadOptions {
    let automatic = OffloadThresholds {
        bytes: offload.threshold_size.map(|size| size.0),
        seconds: offload.threshold_time.map(|time| time.as_secs()),
    };
    weir_broker::OffloadOptions {
        rule: OffloadRule { automatic, deletion_lag: offload.deletion_lag, read_first: offload.read_first },
        at_once: offload.concurrent_topics,
        sweep: offload.sweep,
    }
}
