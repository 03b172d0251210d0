//! `weir message peek` and `weir message find`: the stored messages of a topic.

pub(super) mod sample_line;

use anyhow::bail;
use clap::Args;
use weir_client::admin::join_properties;
use weir_client::admin::model::{ErrorCode, StoredMessage, StoredMessages};
use weir_client::admin::routes::SearchMessages;

use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::output::{self, Table, or_dash, pluralize};
use super::{arguments, key_value};

/// Number of characters at which a cell of the table is cut.
const MAX_CELL_CHARS: usize = 80;

/// The most messages that a server returns. An ID can name a whole batch.
const MAX_COUNT: u64 = 10_000;

#[derive(Debug, Args)]
pub(super) struct Peek {
    /// Topic name, or the name of one partition.
    #[arg(value_parser = arguments::full_topic)]
    topic: String,
    /// Maximum number of messages to print.
    #[arg(long, short = 'n', default_value_t = 10, value_parser = arguments::number)]
    count: u64,
    /// Show only what this role may see under the required bindings.
    #[arg(long = "as", value_name = "ROLE")]
    role: Option<String>,
    /// Print each message with its schema, as a line for `weir try --input` or a project's messages.jsonl.
    #[arg(long)]
    as_sample: bool,
}

#[derive(Debug, Default, Args)]
#[group(required = true, multiple = true)]
pub(super) struct Conditions {
    /// The message has this key.
    #[arg(long)]
    key: Option<String>,
    /// The message has this property. May be repeated.
    #[arg(long = "property", short = 'p', value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
    properties: Vec<(String, String)>,
    /// The payload contains this text.
    #[arg(long, value_name = "TEXT")]
    payload: Option<String>,
}

impl Peek {
    pub(super) async fn run(
        self,
        id: Option<&str>,
        conditions: Conditions,
        global: &GlobalOptions,
    ) -> anyhow::Result<()> {
        key_value::map(&conditions.properties)?;
        let route = SearchMessages {
            topic: self.topic.clone(),
            count: id.map_or(self.count, |_| MAX_COUNT).try_into().ok(),
            message: id.map(str::to_owned),
            role: self.role.clone(),
            key: conditions.key.clone(),
            properties: Some(join_properties(&conditions.properties)),
            payload: conditions.payload.clone(),
        };
        let found = global.admin()?.call(route).await?;
        if let Some(id) = id.filter(|_| found.messages.is_empty()) {
            let reason = absence(&found).unwrap_or_else(|| {
                "the topic does not store it, or it is not its message's first chunk; if it is in quarantine, use `weir quarantine show`".to_owned()
            });
            bail!(Coded(
                ErrorCode::MissingMessage,
                format!("cannot read message {id} of {}: {reason}", self.topic)
            ));
        }
        if !self.as_sample {
            return output::result(global.output, &found, print);
        }
        sample_line::print(&found, None)?;
        print_notes(&found);
        Ok(())
    }
}

/// Returns why a search for one entry has not returned its message, unless the topic does not store that.
pub(super) fn absence(found: &StoredMessages) -> Option<String> {
    match found {
        StoredMessages { stopped: Some(reason), .. } => Some(reason.clone()),
        StoredMessages { unreadable: 1.., .. } => Some("it is encrypted, damaged or incomplete".to_owned()),
        StoredMessages { withheld: 1.., .. } => Some("a required binding hides it, if it exists".to_owned()),
        _ => None,
    }
}

fn print(found: &StoredMessages) {
    let mut table = Table::new(&["id", "published", "key", "properties", "payload"]);
    for message in &found.messages {
        let properties: Vec<_> =
            message.properties.iter().map(|(name, value)| format!("{name}={value}")).collect();
        table.row([
            message.id.clone(),
            output::format_time(message.publish_time.cast_unsigned()),
            cell(key(message)),
            cell(&properties.join(", ")),
            cell(&payload(found, message).unwrap_or_else(|| describe_binary(found, message))),
        ]);
    }
    if !found.messages.is_empty() {
        table.print();
    }
    print_notes(found);
}

/// Says what is missing from the output, or is not decoded.
fn print_notes(found: &StoredMessages) {
    match (found.messages.len(), found.scanned) {
        (0, 0) if found.withheld > 0 => {}
        (0, 0) => output::note(
            "the topic has no stored messages; without retention, a broker deletes acknowledged ones",
        ),
        (0, scanned) => output::note(&format!("no match in {}", pluralize(scanned, "message", "messages"))),
        _ => {}
    }
    // Text without a schema need not be JSON.
    if found.latest_schema.is_some() || found.payload_settings.is_some() {
        for message in &found.messages {
            let Some(reason) = &message.undecodable else { continue };
            output::note(&format!("{} is not decoded: {reason}", message.id));
        }
    }
    if !found.required.is_empty() {
        let (names, withheld) = (found.required.join(", "), pluralize(found.withheld, "message", "messages"));
        output::note(&format!("required bindings applied: {names}; they left out {withheld}"));
    }
    if found.unreadable > 0 {
        output::note(&format!(
            "skipped {} (encrypted, damaged or incomplete)",
            pluralize(found.unreadable, "message", "messages")
        ));
    }
    found.stopped.iter().for_each(|reason| output::note(reason));
}

/// Returns a key that is text as it is, and any other as it is decoded.
pub(super) fn key(message: &StoredMessage) -> &str {
    let plain = message.key.as_deref().filter(|_| !message.key_is_base64);
    let decoded = message.decoded_key.as_deref().filter(|json| *json != "null");
    plain.or(decoded).or(message.key.as_deref()).unwrap_or_default()
}

fn schema_type<'a>(found: &'a StoredMessages, message: &StoredMessage) -> Option<&'a str> {
    found.schema_of(message).or(found.latest_schema.as_ref()).map(|it| it.kind.as_str())
}

/// Returns a payload that is text as it is, and any other as it is decoded, if it can be.
pub(super) fn payload(found: &StoredMessages, message: &StoredMessage) -> Option<String> {
    let StoredMessage { decoded_payload, tombstone, .. } = message;
    let is_text = matches!(schema_type(found, message), None | Some("JSON" | "STRING")) && !tombstone;
    let text = || String::from_utf8(message.payload.clone()).ok().filter(|_| is_text);
    match found.payload_settings {
        Some(_) => decoded_payload.clone().or_else(text),
        None => text().or_else(|| decoded_payload.clone()),
    }
}

fn describe_binary(found: &StoredMessages, message: &StoredMessage) -> String {
    format!("({} bytes, {})", message.payload.len(), schema_type(found, message).unwrap_or("binary"))
}

fn cell(text: &str) -> String {
    or_dash(&output::shorten(text, MAX_CELL_CHARS))
}
