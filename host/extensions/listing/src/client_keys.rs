//! Client keys: which of a client's properties are conditions on topics.
//!
//! The Java client sends all properties of a pattern consumer with its listing, whatever they are meant for.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use weir_types::consumer_properties::ALL as WEIR_KEYS;

type Properties = BTreeMap<String, String>;

/// The properties that Pulsar's runtime gives the consumers of functions, sinks and sources, and the values of
/// `application`. It leaves out `instance_hostname` if the host's name does not resolve.
///
/// Source: Pulsar `InstanceUtils.getProperties`.
const COMPONENT_KEYS: [&str; 4] = ["application", "id", "instance_id", "instance_hostname"];
const COMPONENTS: [&str; 3] = ["pulsar-function", "pulsar-sink", "pulsar-source"];

/// Maximum number of a client's ignored keys that are looked for among the topics.
const MAX_IGNORED_KEYS: usize = 64;

/// Returns a test for the keys of `sent` that weir or Pulsar has defined for another purpose than listing.
fn reserved_in(sent: &Properties) -> impl Fn(&str) -> bool + use<> {
    let is_component = sent.get("application").is_some_and(|name| COMPONENTS.contains(&name.as_str()))
        && sent.contains_key("id")
        && sent.contains_key("instance_id");
    move |key| WEIR_KEYS.contains(&key) || (is_component && COMPONENT_KEYS.contains(&key))
}

/// Returns whether a client has sent a property that may be meant for listing.
pub(crate) fn has_conditions(sent: &Properties) -> bool {
    let is_reserved = reserved_in(sent);
    sent.keys().any(|key| !is_reserved(key))
}

/// The configuration of the default lister: the keys of clients' properties that count.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ClientKeys {
    /// `None` stands for all keys, except for a client whose properties may be labels.
    #[serde(rename = "client-keys")]
    only: Option<BTreeSet<String>>,
}

impl ClientKeys {
    /// Returns the JSON Schema of the configuration.
    pub(crate) fn schema() -> Value {
        let keys = json!({
            "description": "The keys of clients' properties that select topics. If unset, all do, except those of a Java pattern consumer. Keys from rules always do.",
            "type": "array",
            "items": { "type": "string", "minLength": 1 },
        });
        json!({ "type": "object", "properties": { "client-keys": keys }, "additionalProperties": false })
    }

    /// Checks a configuration for what its schema cannot explain.
    pub(crate) fn check(config: &Value) -> Result<(), String> {
        let keys = Self::deserialize(config).map_err(|error| error.to_string())?;
        match keys.only.iter().flatten().find(|key| WEIR_KEYS.contains(&key.as_str())) {
            Some(key) => Err(format!(
                "client-keys names {key}, which is a property of weir's own and never selects topics; remove it"
            )),
            None => Ok(()),
        }
    }

    /// Returns whether the configuration lets a key count.
    pub(crate) fn allows(&self, key: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(key))
    }

    /// Returns whether the operator has named the keys that count, or said that none does.
    pub(crate) fn is_set(&self) -> bool {
        self.only.is_some()
    }

    /// Removes the properties of a client that are not conditions. If they `may_be_labels` and nothing is configured,
    /// that is all of them, and it returns the keys that could have been meant as conditions.
    pub(crate) fn keep_conditions(&self, sent: &mut Properties, may_be_labels: bool) -> Vec<String> {
        let is_reserved = reserved_in(sent);
        sent.retain(|key, _| self.allows(key) && !is_reserved(key));
        if may_be_labels && !self.is_set() {
            return std::mem::take(sent).into_keys().take(MAX_IGNORED_KEYS).collect();
        }
        Vec::new()
    }
}
