//! `weir produce`: publishes lines of input as messages.

pub(super) mod json_line;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::pin::Pin;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::sync::mpsc;
use weir_client::{OutgoingMessage, Producer, ProducerOptions, Receipt};

use super::global_options::GlobalOptions;
use super::output::{self, Format};
use super::{arguments, key_value};
use json_line::{Content, parse_message};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  echo hello | weir produce greetings -p lang=en\n  echo '{\"payload\": \"a lamp\", \
         \"properties\": {\"priority\": \"9\"}}' | weir produce orders --json\n  weir produce lines \
         --file README.md\n\nThe input is text. Each line is sent in UTF-8, without its line ending, even if it is blank.\n\n\
         With --json, each line is an object with \"payload\", or \"payload-base64\" for exact bytes. A payload that\nis not \
         a string is sent as compact JSON. \"properties\", \"key\" and \"event-time\" are optional, and\noverride the \
         options. Blank lines are skipped."
)]
pub(super) struct Produce {
    /// Topic, as a short name or persistent://tenant/namespace/name.
    #[arg(value_parser = arguments::topic)]
    topic: String,
    /// Property to set on every message.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
    properties: Vec<(String, String)>,
    /// Key to set on every message.
    #[arg(long)]
    key: Option<String>,
    /// Read from this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Parse each line as a JSON message instead of using it as the payload.
    #[arg(long)]
    json: bool,
    /// Print the id of each message once it is stored, one per line, in input order.
    #[arg(long)]
    print_ids: bool,
}

/// Maximum number of messages awaiting a receipt.
const MAX_IN_FLIGHT: usize = 1000;

/// Maximum number of lines read ahead of sending.
const READ_AHEAD_LINES: usize = 100;

/// The future receipt of a message in flight.
type PendingReceipt = Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

/// An input line in `--json` mode.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "an object")]
struct JsonLine {
    payload: Content,
    payload_base64: Option<String>,
    properties: BTreeMap<String, String>,
    key: Option<String>,
    event_time: Option<u64>,
    /// Accepted so that the sample input of `weir try` can be published.
    #[serde(rename = "expect")]
    _expect: IgnoredAny,
}

impl Produce {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        key_value::map(&self.properties)?;
        let client = global.client().await?;
        let producer = client.producer(&self.topic, ProducerOptions::default()).await?;
        let mut lines = self.lines()?;
        let style = ProgressStyle::with_template("{spinner} messages sent: {pos}, {per_sec}")?;
        let progress =
            if self.print_ids { ProgressBar::hidden() } else { ProgressBar::new_spinner().with_style(style) };
        let id_format = self.print_ids.then_some(global.output);
        let mut pending = VecDeque::<PendingReceipt>::new();
        let mut sent = 0;
        let result = self.send(&producer, &mut lines, &mut pending, &mut sent, &progress, id_format).await;
        if let Err(error) = result {
            // Messages in flight may still be accepted.
            for receipt in pending {
                sent += u64::from(receipt.await.is_ok());
            }
            progress.finish_and_clear();
            let sent = match sent {
                0 => "nothing was sent".to_owned(),
                sent => format!("{} sent, then", output::pluralize(sent, "message was", "messages were")),
            };
            return Err(error.context(sent));
        }
        producer.close().await?;
        progress.finish_and_clear();
        let summary = format!("{} sent to {}", output::pluralize(sent, "message", "messages"), self.topic);
        if self.print_ids {
            output::note(&summary);
            return Ok(());
        }
        output::result(global.output, &serde_json::json!({ "sent": sent }), |_| output::line(&summary))
    }

    /// Sends each line and counts the receipts in `sent`. On failure, `pending` holds the messages still in
    /// flight.
    async fn send(
        &self,
        producer: &Producer,
        lines: &mut mpsc::Receiver<(u64, io::Result<String>)>,
        pending: &mut VecDeque<PendingReceipt>,
        sent: &mut u64,
        progress: &ProgressBar,
        id_format: Option<Format>,
    ) -> anyhow::Result<()> {
        let (mut ended, mut has_blank) = (false, false);
        while !(ended && pending.is_empty()) {
            let full = pending.len() >= MAX_IN_FLIGHT;
            let oldest = async {
                match pending.front_mut() {
                    Some(receipt) => receipt.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                result = oldest => {
                    pending.pop_front();
                    result?;
                    *sent += 1;
                    progress.set_position(*sent);
                }
                line = lines.recv(), if !ended && !full => match line {
                    None => ended = true,
                    Some((number, line)) => {
                        let line = line.map_err(|error| self.unreadable(error))?;
                        if line.trim().is_empty() {
                            if self.json {
                                continue;
                            }
                            if !std::mem::replace(&mut has_blank, true) {
                                let note = format!("line {number} is blank; blank lines are also sent as messages");
                                progress.suspend(|| output::note(&note));
                            }
                        }
                        let message = self.message(&line).with_context(|| format!("line {number}"))?;
                        let receipt = producer.enqueue(message).await?;
                        pending.push_back(Box::pin(wait_for_receipt(number, receipt, id_format)));
                    }
                },
            }
        }
        Ok(())
    }

    /// Returns the numbered input lines. A separate thread reads them, so that messages are sent while
    /// interactive input blocks.
    fn lines(&self) -> anyhow::Result<mpsc::Receiver<(u64, io::Result<String>)>> {
        let input: Box<dyn BufRead + Send> = match &self.file {
            None => Box::new(BufReader::new(io::stdin())),
            Some(file) => {
                let opened = std::fs::File::open(file);
                let opened = opened.with_context(|| format!("cannot read {}", file.display()))?;
                if opened.metadata().is_ok_and(|metadata| metadata.is_dir()) {
                    bail!("{} is a directory, expected a file", file.display());
                }
                Box::new(BufReader::new(opened))
            }
        };
        let (sender, lines) = mpsc::channel(READ_AHEAD_LINES);
        tokio::task::spawn_blocking(move || {
            for line in (1..).zip(weir_text::Lines::new(input)) {
                // The receiver is dropped after a line fails.
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        Ok(lines)
    }

    fn unreadable(&self, error: io::Error) -> anyhow::Error {
        let error = match error.kind() {
            io::ErrorKind::InvalidData if !self.json => {
                anyhow!("{error}; to send binary payloads, use --json with \"payload-base64\"")
            }
            _ => error.into(),
        };
        error.context("cannot read the input")
    }

    fn message(&self, line: &str) -> anyhow::Result<OutgoingMessage> {
        let (mut properties, key) = (self.properties.clone(), self.key.clone());
        if !self.json {
            return Ok(OutgoingMessage {
                payload: line.to_owned().into(),
                properties,
                key,
                event_time: None,
            });
        }
        let line: JsonLine = parse_message(line)?;
        let payload =
            line.payload.or_base64(line.payload_base64, "payload")?.context("the message has no payload")?;
        properties.extend(line.properties);
        Ok(OutgoingMessage { payload, properties, key: line.key.or(key), event_time: line.event_time })
    }
}

/// Waits for the receipt of line `number`, and prints the message id if a format is given.
async fn wait_for_receipt(number: u64, receipt: Receipt, id_format: Option<Format>) -> anyhow::Result<()> {
    let id = receipt.wait().await.with_context(|| format!("failed to publish line {number}"))?;
    let text = match id_format {
        None => return Ok(()),
        Some(Format::Table) => id.to_string(),
        Some(Format::Json) => serde_json::json!({ "line": number, "id": id.to_string() }).to_string(),
    };
    output::line_if_open(&text);
    Ok(())
}
