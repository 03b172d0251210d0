//! `[[payloads]]`: what a schema does not say about the payloads of some topics.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_filter::{PayloadRule, PayloadRules};
use weir_schema::decode::{ByteOrder, PayloadSettings, check_descriptor_set};
use weir_types::TopicName;

use super::Config;

/// Maximum size of a descriptor set.
const MAX_DESCRIPTOR_SET_BYTES: u64 = 4 << 20;

/// A `[[payloads]]` entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct PayloadEntry {
    /// A single topic. Exactly one of `topic`, `pattern` and `rocketmq-topic` must be set.
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<TopicName>,
    /// All topics whose name matches this regular expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pattern: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rocketmq_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) descriptor_set: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    byte_order: Option<ByteOrder>,
}

impl PayloadEntry {
    /// Reads the descriptor set. An error is phrased to follow the entry's key in a sentence.
    pub(super) fn rule(&self) -> Result<PayloadRule, String> {
        let protobuf = match (&self.descriptor_set, &self.message_type) {
            (Some(path), Some(name)) => {
                Some(read_descriptor_set(path, name).map_err(|it| format!("is invalid: {it}"))?)
            }
            (None, None) if self.byte_order.is_some() => None,
            _ => return Err("needs both descriptor-set and message-type, or byte-order".to_owned()),
        };
        let settings = PayloadSettings { protobuf, byte_order: self.byte_order };
        match (&self.topic, &self.pattern, &self.rocketmq_topic) {
            (Some(topic), None, None) if topic.partition().is_some() => {
                Err(format!("names a single partition; name the topic {}", topic.base()))
            }
            (Some(topic), None, None) => {
                weir_filter::scope_names::check_topic(topic)
                    .map_err(|reason| format!("is invalid: {reason}"))?;
                Ok(PayloadRule::for_topic(topic, settings))
            }
            (None, Some(pattern), None) => {
                PayloadRule::for_pattern(pattern, settings).map_err(|error| format!("is invalid: {error}"))
            }
            (None, None, Some(topic)) if !topic.is_empty() => {
                weir_filter::scope_names::check_rocketmq_topic(topic)
                    .map_err(|reason| format!("is invalid: {reason}"))?;
                Ok(PayloadRule::for_rocketmq(topic, settings))
            }
            _ => Err("needs exactly one of topic, pattern and rocketmq-topic".to_owned()),
        }
    }
}

/// Reads a Protobuf `FileDescriptorSet`, and returns it with the name of a message type that it has.
///
/// # Errors
/// Returns the reason if the file cannot be read, is no descriptor set, or lacks the type.
pub fn read_descriptor_set(path: &Path, message_type: &str) -> Result<(Vec<u8>, String), String> {
    let (name, mut set) = (path.display(), Vec::new());
    let read =
        File::open(path).and_then(|file| file.take(MAX_DESCRIPTOR_SET_BYTES + 1).read_to_end(&mut set));
    if read.map_err(|error| format!("cannot read {name}: {error}"))? as u64 > MAX_DESCRIPTOR_SET_BYTES {
        return Err(format!("{name} is larger than {} MiB", MAX_DESCRIPTOR_SET_BYTES >> 20));
    }
    check_descriptor_set(&set, message_type).map_err(|reason| {
        format!(
            "{name}: {reason} (protoc --include_imports --descriptor_set_out=FILE writes a descriptor set)"
        )
    })?;
    Ok((set, message_type.to_owned()))
}

impl Config {
    /// Reads the files of `[[payloads]]`.
    pub(crate) fn payload_rules(&self) -> Result<PayloadRules, String> {
        let rule = |(i, entry): (usize, &PayloadEntry)| {
            entry.rule().map_err(|reason| format!("payloads[{i}] {reason}"))
        };
        self.payloads.iter().enumerate().map(rule).collect::<Result<_, _>>().map(PayloadRules)
    }

    /// Returns `[[payloads]]` with a checksum in place of each file, for comparison with other instances.
    pub(crate) fn payloads_summary(&self) -> Option<String> {
        let summary = |entry: &PayloadEntry| {
            let checksum = entry
                .descriptor_set
                .as_ref()
                .and_then(|path| std::fs::read(path).ok())
                .map(|it| crc32fast::hash(&it));
            json!([PayloadEntry { descriptor_set: None, ..entry.clone() }, checksum])
        };
        (!self.payloads.is_empty()).then(|| self.payloads.iter().map(summary).collect::<Value>().to_string())
    }
}
