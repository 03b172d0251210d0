//! Opens the object store that `[offload]` names.

use anyhow::Context as _;
use tracing::{error, info};
use weir_broker::{Automatic, OffloadRule, Store};
use weir_store::Address;

use super::credentials;
use crate::config::{Config, Offload};

/// What a store gets of `[offload]`. Without an address ledgers stay where they are.
///
/// # Errors
/// When the address cannot be used, or the file of credentials cannot be read. Nobody is asked whether the store answers, as
/// weir starts without it: unless ledgers were offloaded to another place before.
pub(super) fn open(config: &Config, store: &Store) -> anyhow::Result<()> {
    let offload = &config.offload;
    if offload.to.is_empty() {
        if store.offload().is_needed()? {
            error!("older messages lie in an object store, and offload.to names none: they cannot be read");
        } else if store.offload().is_used() {
            info!("offload.to names no object store: what was offloaded is read from disk, where it stays");
        }
        return Ok(());
    }
    let options =
        weir_store::OffloadOptions { cache_bytes: offload.cache.0, compression: offload.compression };
    let address = offload.to.parse()?;
    store.offload_to(&address, &variables(&address, offload)?, options).context("offload.to")?;
    info!(to = offload.to, "older ledgers may be offloaded");
    Ok(())
}

/// What holds for topics of which no policy says otherwise.
pub(super) fn options(offload: &Offload) -> weir_broker::OffloadOptions {
    let automatic = Automatic {
        bytes: offload.threshold_size.map(|size| size.0),
        seconds: offload.threshold_time.map(|time| time.as_secs()),
    };
    weir_broker::OffloadOptions {
        rule: OffloadRule { automatic, deletion_lag: offload.deletion_lag, read_first: offload.read_first },
        at_once: offload.concurrent_topics,
        sweep: offload.sweep,
    }
}

/// Checks the credentials file as a start does, without the environment.
///
/// # Errors
/// When `offload.credentials-file` would make a start fail.
pub(crate) fn check_credentials_file(offload: &Offload) -> anyhow::Result<()> {
    if offload.to.is_empty() || offload.credentials_file.as_os_str().is_empty() {
        return Ok(());
    }
    merge(&offload.to.parse()?, Vec::new(), offload).map(drop)
}

/// The environment's variables, overridden by those of the credentials file.
fn merge(
    address: &Address,
    environment: Vec<(String, String)>,
    offload: &Offload,
) -> anyhow::Result<Vec<(String, String)>> {
    let path = &offload.credentials_file;
    let file = match path.as_os_str().is_empty() {
        true => None,
        false => Some(credentials::parse(&weir_text::read(path).context("it cannot be read")?)?),
    };
    address.variables(environment, file).map_err(anyhow::Error::msg)
}

/// Variables for the store, the strongest last: the environment's, those of the file, those that are keys of ours.
fn variables(address: &Address, offload: &Offload) -> anyhow::Result<Vec<(String, String)>> {
    // What is not text is nobody's credentials.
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
