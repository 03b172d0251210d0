//! `weir object`: inspects and verifies an offloaded ledger.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use weir_store::object::{Head, Verified, verify};

use super::output::Table;
use super::{Format, Global, output, watched};

#[derive(Debug, Subcommand)]
pub(super) enum Object {
    /// Show which ledger an object contains, and verify all its checksums and counts.
    #[command(after_help = "Example:\n  weir object inspect 42.ledger")]
    Inspect {
        /// Local copy of the object.
        file: PathBuf,
    },
}

impl Object {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Self::Inspect { file } => print(&inspect(&file)?, global.output),
        }
    }
}

fn inspect(path: &Path) -> anyhow::Result<Verified> {
    let shown = path.display();
    let file = File::open(path).with_context(|| format!("cannot read {shown}"))?;
    let bytes = file.metadata().with_context(|| format!("cannot read {shown}"))?.len();
    let target = if watched() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(Some(bytes), target)
        .with_style(ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}")?);
    let verified = verify(&file, |read| bar.set_position(read));
    bar.finish_and_clear();
    verified.with_context(|| shown.to_string())
}

fn print(verified: &Verified, format: Format) -> anyhow::Result<()> {
    let Head { topic, name, ledger, created_at, closed_at, before, holds } = verified.index.head();
    let (blocks, bytes) = (verified.index.blocks().len(), verified.index.object_bytes());
    if format == Format::Json {
        return output::json(&json!({
            "topic": name, "topicId": topic.map(|topic| topic.0), "ledgerId": ledger,
            "createdAt": created_at, "closedAt": closed_at,
            "entries": holds.entries, "messages": holds.messages, "size": holds.bytes,
            "entriesBefore": before.entries, "messagesBefore": before.messages, "sizeBefore": before.bytes,
            "blocks": blocks, "objectSize": bytes, "unpackedSize": verified.unpacked_bytes, "verified": true,
        }));
    }
    let mut table = Table::new(&["", &format!("ledger {ledger}")]);
    for (name, value) in [
        ("topic", name.clone()),
        ("created", output::moment(*created_at)),
        ("closed", output::moment(*closed_at)),
        ("entries", holds.entries.to_string()),
        ("messages", holds.messages.to_string()),
        ("size", format!("{} bytes", holds.bytes)),
        ("object", format!("{bytes} bytes in {blocks} blocks")),
        ("verified", "all blocks are intact".to_owned()),
    ] {
        table.row([name.to_owned(), value]);
    }
    table.print();
    Ok(())
}
