//! The variables with which an object store is accessed: credentials, endpoint and region.

use std::path::Path;

use anyhow::Context as _;
use weir_bucket::OffloadAddress;

use super::credentials;
use crate::config::ObjectStoreKeys;

/// Checks the credentials file as startup does, but without the environment.
///
/// # Errors
/// Fails if the file would make startup fail.
pub fn check_credentials_file(keys: &ObjectStoreKeys<'_>) -> anyhow::Result<()> {
    let ((_, address), (_, file)) = (keys.address, keys.credentials_file);
    if address.is_empty() || file.as_os_str().is_empty() {
        return Ok(());
    }
    merge(&address.parse()?, Vec::new(), file).map(drop)
}

/// Returns the environment's variables, overridden by those in the credentials file.
fn merge(
    address: &OffloadAddress,
    environment: Vec<(String, String)>,
    path: &Path,
) -> anyhow::Result<Vec<(String, String)>> {
    let file = match path.as_os_str().is_empty() {
        true => None,
        false => Some(credentials::parse(&weir_text::read(path).context("cannot read the file")?)?),
    };
    address.variables(environment, file).map_err(anyhow::Error::msg)
}

/// Returns the variables for the object store in increasing order of precedence: the environment, the
/// credentials file, and weir's configuration keys.
pub(super) fn variables(
    address: &OffloadAddress,
    keys: &ObjectStoreKeys<'_>,
) -> anyhow::Result<Vec<(String, String)>> {
    // Variables that are not UTF-8 cannot be credentials.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let (file_key, file) = keys.credentials_file;
    let mut variables =
        merge(address, environment.collect(), file).with_context(|| match file.as_os_str().is_empty() {
            true => keys.address.0.to_owned(),
            false => format!("{file_key} {}", file.display()),
        })?;
    for ((_, value), names) in [
        (keys.endpoint, &["AWS_ENDPOINT_URL_S3", "AZURE_ENDPOINT", "GOOGLE_BASE_URL"][..]),
        (keys.region, &["AWS_REGION"]),
    ] {
        if !value.is_empty() {
            variables.extend(names.iter().map(|name| ((*name).to_owned(), value.to_owned())));
        }
    }
    Ok(variables)
}
