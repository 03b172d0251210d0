//! `weir object`: inspects offloaded ledgers, and claims those of a restored data directory.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use weir_client::admin::routes::ClaimObjects;
use weir_store::object::{ObjectMetadata, VerifiedObject, verify};

use super::global_options::GlobalOptions;
use super::output::{self, Format, Table};

#[derive(Debug, Subcommand)]
pub(super) enum Object {
    /// Show which ledger an object contains, and verify all its checksums and counts.
    #[command(after_help = "Example:\n  weir object inspect 42.ledger")]
    Inspect {
        /// Local copy of the object.
        file: PathBuf,
    },
    /// Let a server whose data directory was restored or moved delete the objects that were offloaded before.
    ///
    /// No other copy of that directory may run again, because it would lose those ledgers.
    #[command(after_help = "Example:\n  weir object claim")]
    Claim,
}

impl Object {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::Inspect { file } => print(&inspect(&file)?, global.output),
            Self::Claim => {
                global.admin()?.call(ClaimObjects {}).await?;
                output::confirm(global.output, "the server now deletes the objects that it no longer needs")
            }
        }
    }
}

fn inspect(path: &Path) -> anyhow::Result<VerifiedObject> {
    let display_path = path.display();
    let file = File::open(path).with_context(|| format!("cannot read {display_path}"))?;
    let bytes = file.metadata().with_context(|| format!("cannot read {display_path}"))?.len();
    let bar = ProgressBar::new(bytes)
        .with_style(ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}")?);
    let verified = verify(&file, |read| bar.set_position(read));
    bar.finish_and_clear();
    verified.with_context(|| display_path.to_string())
}

fn print(verified: &VerifiedObject, format: Format) -> anyhow::Result<()> {
    let ObjectMetadata { topic, name, ledger, created_at, closed_at, before, contents } =
        verified.index.metadata();
    let (blocks, bytes) = (verified.index.blocks().len(), verified.index.object_bytes());
    if format == Format::Json {
        return output::json(&json!({
            "topic": name, "topicId": topic.map(|topic| topic.0), "ledgerId": ledger,
            "createdAt": created_at, "closedAt": closed_at,
            "entries": contents.entries, "messages": contents.messages, "size": contents.bytes,
            "entriesBefore": before.entries, "messagesBefore": before.messages, "sizeBefore": before.bytes,
            "blocks": blocks, "objectSize": bytes, "unpackedSize": verified.uncompressed_bytes, "verified": true,
        }));
    }
    let mut table = Table::new(&["", &format!("ledger {ledger}")]);
    table.pairs([
        ("topic", name.clone()),
        ("created", output::format_time(*created_at)),
        ("closed", output::format_time(*closed_at)),
        ("entries", contents.entries.to_string()),
        ("messages", contents.messages.to_string()),
        ("size", format!("{} bytes", contents.bytes)),
        ("object", format!("{bytes} bytes in {blocks} blocks")),
        ("verified", "all blocks are intact".to_owned()),
    ]);
    table.print();
    Ok(())
}
