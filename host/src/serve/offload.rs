//! Object store setup from the `[offload]` section.

use anyhow::Context as _;
use tracing::{error, info};
use weir_broker::OffloadRule;
use weir_store::{OffloadAddress, Store};
use weir_threshold::OffloadThresholds;

use super::credentials;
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
    store.offload_to(&address, &variables(&address, offload)?, options).context("offload.to")?;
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

/// Checks the credentials file as startup does, but without the environment.
///
/// # Errors
/// Fails if `offload.credentials-file` would make startup fail.
pub(crate) fn check_credentials_file(offload: &Offload) -> anyhow::Result<()> {
    if offload.to.is_empty() || offload.credentials_file.as_os_str().is_empty() {
        return Ok(());
    }
    merge(&offload.to.parse()?, Vec::new(), offload).map(drop)
}

/// Returns the environment's variables, overridden by those in the credentials file.
fn merge(
    address: &OffloadAddress,
    environment: Vec<(String, String)>,
    offload: &Offload,
) -> anyhow::Result<Vec<(String, String)>> {
    let path = &offload.credentials_file;
    let file = match path.as_os_str().is_empty() {
        true => None,
        false => Some(credentials::parse(&weir_text::read(path).context("cannot read the file")?)?),
    };
    address.variables(environment, file).map_err(anyhow::Error::msg)
}

/// Returns the variables for the object store in increasing order of precedence: the environment, the
/// credentials file, and weir's configuration keys.
fn variables(address: &OffloadAddress, offload: &Offload) -> anyhow::Result<Vec<(String, String)>> {
    // Variables that are not UTF-8 cannot be credentials.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let file = &offload.credentials_file;
    let mut variables = merge(address, environment.collect(), offload).with_context(|| {
        match file.as_os_str().is_empty() {
            true => "offload.to".to_owned(),
            false => format!("offload.credentials-file {}", file.display()),
        }
    })?;
    for (value, names) in [
        (&offload.endpoint, &["AWS_ENDPOINT_URL_S3", "AZURE_ENDPOINT", "GOOGLE_BASE_URL"][..]),
        (&offload.region, &["AWS_REGION"]),
    ] {
        if !value.is_empty() {
            variables.extend(names.iter().map(|name| ((*name).to_owned(), value.clone())));
        }
    }
    Ok(variables)
}
