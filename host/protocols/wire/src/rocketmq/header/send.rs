//! Send request and response headers.

use super::{Header, header};
use crate::rocketmq::RequestCode;
use crate::rocketmq::fields::{FieldError, Fields};

header! {
    /// A request to send a message or a batch. The wire names are long for [`RequestCode::SendMessage`], and
    /// single letters for the other two send codes.
    SendMessage {
        producer_group: String = "producerGroup",
        topic: String = "topic",
        /// The template topic for auto-creation.
        default_topic: String = "defaultTopic",
        /// The maximum number of queues of an auto-created topic.
        default_topic_queue_nums: i32 = "defaultTopicQueueNums",
        /// The queue ID; a negative value lets the broker choose.
        queue_id: i32 = "queueId",
        /// See [`sys_flag`](crate::rocketmq::message::sys_flag).
        sys_flag: i32 = "sysFlag",
        /// The producer's creation time, in milliseconds since the Unix epoch.
        born_timestamp: i64 = "bornTimestamp",
        /// Application-defined flags.
        flag: i32 = "flag",
        /// See [`properties`](crate::rocketmq::properties).
        properties: Option<String> = "properties",
        /// The number of earlier deliveries.
        reconsume_times: Option<i32> = "reconsumeTimes",
        /// Ignored by weir.
        unit_mode: Option<bool> = "unitMode",
        /// The number of redeliveries after which the message is dead-lettered.
        max_reconsume_times: Option<i32> = "maxReconsumeTimes",
        /// Whether the body is a [`batch`](crate::rocketmq::batch).
        batch: Option<bool> = "batch",
    }
}

/// The one-letter wire names and their long equivalents.
const SHORT_NAMES: [(&str, &str); 13] = [
    ("a", "producerGroup"),
    ("b", "topic"),
    ("c", "defaultTopic"),
    ("d", "defaultTopicQueueNums"),
    ("e", "queueId"),
    ("f", "sysFlag"),
    ("g", "bornTimestamp"),
    ("h", "flag"),
    ("i", "properties"),
    ("j", "reconsumeTimes"),
    ("k", "unitMode"),
    ("l", "maxReconsumeTimes"),
    ("m", "batch"),
];

impl SendMessage {
    /// Parses the header of a send request with this code.
    ///
    /// # Errors
    /// When a field is missing or malformed. The error uses the field's long name.
    pub fn parse(code: RequestCode, fields: &Fields) -> Result<Self, FieldError> {
        match code {
            RequestCode::SendMessageV2 | RequestCode::SendBatchMessage => {
                Self::read(&renamed(fields, SHORT_NAMES))
            }
            _ => Self::read(fields),
        }
    }

    /// Converts the header to fields with one-letter names.
    pub fn write_short_names(&self) -> Fields {
        renamed(&self.write(), SHORT_NAMES.map(|(letter, name)| (name, letter)))
    }
}

/// Copies the fields that `names` lists, each from the first name of its pair to the second.
fn renamed<const N: usize>(fields: &Fields, names: [(&str, &str); N]) -> Fields {
    let mut renamed = Fields::new();
    for (from, to) in names {
        if let Some(text) = fields.get(from) {
            renamed.push(to, text);
        }
    }
    renamed
}

header! {
    /// The response header of a send.
    SendResult {
        /// The message ID or, for a batch, all IDs separated by commas.
        msg_id: String = "msgId",
        queue_id: i32 = "queueId",
        /// The queue offset of the message, or of the first message of a batch.
        queue_offset: i64 = "queueOffset",
        /// The broker's region. Clients read it without checking that it is present.
        region: String = "MSG_REGION",
        /// Whether tracing is enabled. Clients read it without checking that it is present.
        trace_on: bool = "TRACE_ON",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_and_short_names_are_equivalent() {
        let header = SendMessage {
            producer_group: "PG".into(),
            topic: "T".into(),
            default_topic: "TBW102".into(),
            default_topic_queue_nums: 4,
            queue_id: -1,
            sys_flag: 1,
            born_timestamp: 1_795_990_812_969,
            flag: 7,
            properties: None,
            reconsume_times: Some(0),
            unit_mode: Some(false),
            max_reconsume_times: None,
            batch: Some(true),
        };
        let (long, letters) = (header.write(), header.write_short_names());
        assert_eq!(SendMessage::parse(RequestCode::SendMessage, &long).as_ref(), Ok(&header));
        for code in [RequestCode::SendMessageV2, RequestCode::SendBatchMessage] {
            assert_eq!(SendMessage::parse(code, &letters).as_ref(), Ok(&header));
            let error = SendMessage::parse(code, &long).unwrap_err();
            assert_eq!(error.to_string(), "header field producerGroup is missing, expected a string");
        }
    }
}
