//! Types for choosing and trying the lister.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The lister in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct ActiveLister {
    /// Its class.
    pub class: String,
    /// Where it was chosen: `file` for the configuration, or `rest`.
    pub origin: String,
    /// The class in `listing.class`.
    pub configured: String,
}

/// What a client would get from a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct ListingPreview {
    /// The class of the lister.
    pub lister: String,
    /// The properties that the lister received, after `listing.rules`.
    pub properties: BTreeMap<String, String>,
    /// The first topics and partitions, sorted.
    pub topics: Vec<String>,
    /// The length of the whole list.
    pub total: u64,
    /// Reasons why the client would end up with other topics, such as a missing permission.
    pub warnings: Vec<String>,
}
