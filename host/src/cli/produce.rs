//! `weir produce`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::pin::Pin;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use weir_client::{OutgoingMessage, Producer, ProducerOptions, Receipt};

use super::{Global, arguments, output, pairs, watched};

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  echo hello | weir produce greetings -p lang=en\n  echo '{\"payload\": \"a lamp\", \"properties\": {\"priority\": \"9\"}}' | weir produce orders --json\n  weir produce lines --file README.md\n\nWith --json each line is an object: {\"payload\": …, \"properties\": {…}, \"key\": \"…\"}; a payload that is not\ntext is sent as JSON. Properties and key of a line win over those given here. Blank lines are skipped;\nwithout --json each one is an empty message."
)]
pub(super) struct Produce {
    /// The topic: name, or persistent://tenant/namespace/name.
    #[arg(value_parser = arguments::topic)]
    topic: String,
    /// A property of every message.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = pairs::pair)]
    properties: Vec<(String, String)>,
    /// The key of every message.
    #[arg(long)]
    key: Option<String>,
    /// Read from this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Each line is a message in JSON, not its payload.
    #[arg(long)]
    json: bool,
}

/// How many messages may be out without a receipt.
const MOST_UNANSWERED: usize = 1000;

/// Lines that are read ahead of what is sent.
const MOST_READ_AHEAD: usize = 100;

/// The answer to a message that is under way.
type Answer = Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

/// A line with `--json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    /// As it was written, so that numbers keep their digits.
    #[serde(default, deserialize_with = "present")]
    payload: Option<Box<RawValue>>,
    #[serde(default)]
    properties: BTreeMap<String, String>,
    key: Option<String>,
}

/// Reads `null` as a payload too.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

impl Produce {
    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        pairs::map(&self.properties)?;
        let client = global.client().await?;
        let producer = client.producer(&self.topic, ProducerOptions::default()).await?;
        let mut lines = self.lines()?;
        let progress = progress();
        let mut answers = VecDeque::<Answer>::new();
        let mut sent = 0;
        let result = self.send(&producer, &mut lines, &mut answers, &mut sent, &progress).await;
        if let Err(error) = result {
            // What is under way may be taken still.
            for answer in answers {
                sent += u64::from(answer.await.is_ok());
            }
            progress.finish_and_clear();
            let sent = match sent {
                0 => "nothing was sent".to_owned(),
                sent => format!("{} sent, then", output::counted(sent, "message was", "messages were")),
            };
            return Err(error.context(sent));
        }
        producer.close().await?;
        progress.finish_and_clear();
        match global.output {
            super::Format::Json => output::json(&serde_json::json!({ "sent": sent })),
            super::Format::Table => {
                let sent = output::counted(sent, "message", "messages");
                output::line(&format!("{sent} sent to {}", self.topic));
                Ok(())
            }
        }
    }

    /// Sends line by line, and counts those that were taken; `answers` are what is under way when it fails.
    async fn send(
        &self,
        producer: &Producer,
        lines: &mut mpsc::Receiver<(u64, io::Result<String>)>,
        answers: &mut VecDeque<Answer>,
        sent: &mut u64,
        progress: &ProgressBar,
    ) -> anyhow::Result<()> {
        let (mut ended, mut has_blank) = (false, false);
        while !(ended && answers.is_empty()) {
            let full = answers.len() >= MOST_UNANSWERED;
            let oldest = async {
                match answers.front_mut() {
                    Some(answer) => answer.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                answered = oldest => {
                    answers.pop_front();
                    answered?;
                    *sent += 1;
                    progress.set_position(*sent);
                }
                line = lines.recv(), if !ended && !full => match line {
                    None => ended = true,
                    Some((number, line)) => {
                        let line = line.context("the input cannot be read")?;
                        if line.trim().is_empty() {
                            if self.json {
                                continue;
                            }
                            if !std::mem::replace(&mut has_blank, true) {
                                let note = format!("line {number} is blank; blank lines are sent as messages too");
                                progress.suspend(|| output::note(&note));
                            }
                        }
                        let message = self.message(&line).with_context(|| format!("line {number}"))?;
                        let receipt = producer.enqueue(message).await?;
                        answers.push_back(Box::pin(answered(number, receipt)));
                    }
                },
            }
        }
        Ok(())
    }

    /// The lines of the input, with their numbers, read by a thread of their own: whoever types them takes
    /// his time, and what he has typed is sent meanwhile.
    fn lines(&self) -> anyhow::Result<mpsc::Receiver<(u64, io::Result<String>)>> {
        let input: Box<dyn BufRead + Send> = match &self.file {
            None => Box::new(BufReader::new(io::stdin())),
            Some(file) => {
                let opened = std::fs::File::open(file);
                let opened = opened.with_context(|| format!("{} cannot be read", file.display()))?;
                if opened.metadata().is_ok_and(|metadata| metadata.is_dir()) {
                    bail!("{} is a folder, expected a file", file.display());
                }
                Box::new(BufReader::new(opened))
            }
        };
        let (sender, lines) = mpsc::channel(MOST_READ_AHEAD);
        tokio::task::spawn_blocking(move || {
            for line in (1..).zip(weir_text::Lines::new(input)) {
                // Nobody wants more lines once one has failed.
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        Ok(lines)
    }

    fn message(&self, line: &str) -> anyhow::Result<OutgoingMessage> {
        let mut properties = self.properties.clone();
        let mut key = self.key.clone();
        let payload = if self.json {
            let not_a_message = |reason: &str| {
                let expected = r#"expected {"payload": …, "properties": {…}, "key": "…"} on each line"#;
                anyhow!("it is not a message in JSON ({reason}); {expected}")
            };
            // serde would take the items of an array for the fields.
            if line.trim_start().starts_with('[') {
                return Err(not_a_message("it is an array"));
            }
            let read: Line = serde_json::from_str(line).map_err(|error| {
                // The line of the input has been told: this one is always the first.
                let reason = error.to_string().replace(" at line 1 column ", ", at character ");
                match weir_text::json::hint(line, &error) {
                    Some(hint) => not_a_message(&format!("{reason}: {hint}")),
                    None => not_a_message(&reason),
                }
            })?;
            properties.extend(read.properties);
            key = read.key.or(key);
            let payload = read.payload.context("it has no payload")?;
            let payload = match payload.get() {
                text if text.starts_with('"') => {
                    serde_json::from_str(text).context("its payload is not text")?
                }
                other => weir_text::json::compact(other),
            };
            payload.into_bytes()
        } else {
            line.as_bytes().to_vec()
        };
        Ok(OutgoingMessage { payload: payload.into(), properties, key, event_time: None })
    }
}

/// Waits for the receipt of a line.
async fn answered(number: u64, receipt: Receipt) -> anyhow::Result<()> {
    receipt.wait().await.with_context(|| format!("line {number} was not taken"))?;
    Ok(())
}

fn progress() -> ProgressBar {
    if !watched() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{spinner} messages sent: {pos}, {per_sec}");
    ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
}
