//! The keys that locate an object store, which `[offload]` and `gateway.state` have in common.

use std::path::Path;

use super::Config;

/// The keys of one object store, each with its name. An empty value is not set.
pub struct ObjectStoreKeys<'a> {
    pub(crate) address: (&'static str, &'a str),
    pub(crate) endpoint: (&'static str, &'a str),
    pub(crate) region: (&'static str, &'a str),
    pub(crate) credentials_file: (&'static str, &'a Path),
}

impl Config {
    /// Returns the keys of the object store for offloaded ledgers.
    pub fn offload_store(&self) -> ObjectStoreKeys<'_> {
        ObjectStoreKeys {
            address: ("offload.to", &self.offload.to),
            endpoint: ("offload.endpoint", &self.offload.endpoint),
            region: ("offload.region", &self.offload.region),
            credentials_file: ("offload.credentials-file", &self.offload.credentials_file),
        }
    }

    /// Returns the keys of the object store for the shared state.
    pub fn state_store(&self) -> ObjectStoreKeys<'_> {
        ObjectStoreKeys {
            address: ("gateway.state", &self.gateway.state),
            endpoint: ("gateway.state-endpoint", &self.gateway.state_endpoint),
            region: ("gateway.state-region", &self.gateway.state_region),
            credentials_file: ("gateway.state-credentials-file", &self.gateway.state_credentials_file),
        }
    }
}
