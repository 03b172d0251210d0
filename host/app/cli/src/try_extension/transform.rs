//! What `weir try` shows of a message before and after a transform.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use weir_types::Rewrite;

use super::report;
use super::sample::{ExpectedOutput, Sample};
use crate::output;
use crate::produce::json_line::Payload;

/// Number of characters shown of a message.
const MAX_CHARS: usize = 2000;

/// The parts of a message that a transform can change.
#[derive(PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Content {
    #[serde(flatten)]
    payload: Payload,
    /// JSON text, for a payload that is not plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_payload: Option<String>,
    properties: BTreeMap<String, String>,
}

impl Content {
    pub(super) fn new(sample: &Sample, rewrite: &Rewrite) -> Self {
        let bytes = rewrite.payload.as_ref().unwrap_or(&sample.message.payload);
        Self {
            payload: Payload::new(bytes),
            decoded_payload: sample.decoded_payload(rewrite),
            properties: sample.message.properties_after(rewrite),
        }
    }

    fn text(&self) -> &str {
        let (Payload::Text(text) | Payload::Base64(text)) = &self.payload;
        self.decoded_payload.as_ref().unwrap_or(text)
    }

    pub(super) fn matches(&self, expected: &ExpectedOutput) -> bool {
        let is_payload = |payload: &Value| {
            payload == self.text()
                || serde_json::from_str::<Value>(self.text()).is_ok_and(|parsed| parsed == *payload)
        };
        expected.payload.as_ref().is_none_or(is_payload)
            && expected.properties.as_ref().is_none_or(|properties| *properties == self.properties)
    }

    pub(super) fn print_after(&self, before: &Self) {
        for (label, content) in [("before", before), (" after", self)] {
            let properties: String =
                content.properties.iter().map(|(name, value)| format!("{name}={value} ")).collect();
            report::print_detail(label, &output::shorten(&(properties + content.text()), MAX_CHARS));
        }
        if before.decoded_payload.is_some() && self.decoded_payload.is_none() {
            report::print_detail("warning", "the new payload is not valid under the message's schema");
        }
    }
}
