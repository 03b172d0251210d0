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
    /// Identifies its version and configuration, for `expect`. Only a caller who may see configurations gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// After a switch, what it has done to listings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listings: Option<ListingChange>,
}

/// What a change of the lister, its configuration or its tables does to a sample of listings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct ListingChange {
    /// The number of listings that were compared, and that have a topic before or afterwards.
    pub compared: u64,
    /// Whether recent clients have asked for them. Otherwise the lister's tables and `listing.rules` suggested them.
    pub of_clients: bool,
    /// Their topics before the change. A topic counts once for each listing, whatever its partitions.
    pub listed: u64,
    /// Those that leave a listing.
    pub lost: u64,
    /// Those that enter one.
    pub gained: u64,
    /// These numbers in a sentence.
    pub summary: String,
    /// Some of those topics, each with its client.
    pub examples: Vec<String>,
    /// Likely mistakes, and what could not be compared.
    pub warnings: Vec<String>,
    /// The command that returns to the previous lister, configuration and tables.
    pub undo: Option<String>,
}

impl ListingChange {
    /// Returns whether the listings together lose more than half of their topics.
    pub fn loses_most(&self) -> bool {
        self.lost > self.listed / 2
    }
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
