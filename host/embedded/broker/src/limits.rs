//! Fixed limits that several modules share, and the checks of client-supplied names and properties.

use std::collections::BTreeMap;

use crate::error::BrokerError;

/// Maximum entries per read. The read size grows beyond this if filters reject nearly everything.
pub(crate) const MAX_READ_ENTRIES: usize = 256;

/// Maximum bytes per read, except that the first entry is always returned.
pub(crate) const MAX_READ_BYTES: usize = 1024 * 1024;

/// Maximum length of a subscription name.
pub const MAX_SUBSCRIPTION_NAME_BYTES: usize = 4096;

/// Maximum length of a producer or consumer name.
pub const MAX_CLIENT_NAME_BYTES: usize = 4096;

/// Maximum number of properties of a topic, producer or consumer.
const MAX_PROPERTIES: usize = 1_000;

/// Maximum total size of their keys and values.
const MAX_PROPERTIES_BYTES: usize = 64 * 1024;

/// Checks properties against the count and size limits. `owner_kind` names their owner in the error.
pub(crate) fn check_properties_of(
    owner_kind: &str,
    properties: &BTreeMap<String, String>,
) -> Result<(), BrokerError> {
    let bytes: usize = properties.iter().map(|(key, value)| key.len() + value.len()).sum();
    if properties.len() > MAX_PROPERTIES || bytes > MAX_PROPERTIES_BYTES {
        return Err(BrokerError::Invalid(format!(
            "{owner_kind} properties are limited to {MAX_PROPERTIES} entries and {MAX_PROPERTIES_BYTES} \
                 bytes in total, but got {} entries and {bytes} bytes",
            properties.len()
        )));
    }
    Ok(())
}

pub(crate) fn check_client(
    client_kind: &str,
    name: &str,
    metadata: &BTreeMap<String, String>,
) -> Result<(), BrokerError> {
    if name.len() > MAX_CLIENT_NAME_BYTES {
        return Err(BrokerError::Invalid(format!(
            "a {client_kind} name must be at most {MAX_CLIENT_NAME_BYTES} bytes long, but is {}",
            name.len()
        )));
    }
    check_properties_of(client_kind, metadata)
}

pub(crate) fn check_subscription_name(name: &str) -> Result<(), BrokerError> {
    if name.is_empty() || name.len() > MAX_SUBSCRIPTION_NAME_BYTES {
        return Err(BrokerError::Invalid(format!(
            "a subscription name must be 1 to {MAX_SUBSCRIPTION_NAME_BYTES} bytes long, but is {}",
            name.len()
        )));
    }
    Ok(())
}
