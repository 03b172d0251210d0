//! `weir topic offload` and `weir topic offload-status`. The status messages match Pulsar's.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, bail};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};
use weir_client::admin::{Planned, Progress};
use weir_client::{Admin, OffloadStatus, Plan};

use super::{Format, Global, output, watched};

/// Polling interval for a running offload.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// Offloads a topic's older data so that at most `size` bytes remain on local disk.
pub(super) async fn by_size(global: &Global, topic: &str, size: u64, wait: bool) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let planned = admin.trigger_offload_by_size(topic, size).await?;
    if planned.iter().all(|one| one.plan == Plan::NoData) {
        bail!("{}", Plan::NoData.tell(topic));
    }
    match global.output {
        Format::Json => output::json(&planned.iter().map(as_json).collect::<Vec<_>>())?,
        Format::Table => planned.iter().for_each(|one| output::line(&one.plan.tell(&one.topic))),
    }
    let triggered = planned.iter().any(|one| matches!(one.plan, Plan::Trigger(_)));
    if wait && triggered { status(global, topic, true).await } else { Ok(()) }
}

fn as_json(one: &Planned) -> Value {
    let (offload, before) = match one.plan {
        Plan::NoData => ("no-data", None),
        Plan::Nothing => ("nothing", None),
        Plan::Trigger(before) => ("triggered", Some(before.to_string())),
    };
    json!({ "topic": one.topic, "offload": offload, "before": before })
}

/// Prints the offload status of a topic. With `wait`, first waits for the offload to finish.
pub(super) async fn status(global: &Global, topic: &str, wait: bool) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let all = if wait { ended(&admin, topic).await? } else { admin.offload_status(topic).await? };
    match global.output {
        Format::Json => {
            let of = |one: &Progress| {
                json!({
                    "topic": one.topic, "status": one.status.word(), "lastError": one.status.last_error(),
                    "offloadedBytes": one.done_bytes, "totalBytes": one.total_bytes,
                })
            };
            output::json(&all.iter().map(of).collect::<Vec<_>>())?;
        }
        Format::Table => {
            for one in &all {
                let partition = if all.len() > 1 { format!("{}: ", one.topic) } else { String::new() };
                output::line(&format!("{partition}{}", one.status.tell(&one.topic)));
                if matches!(one.status, OffloadStatus::Success { .. }) && one.total_bytes == 0 {
                    output::line(
                        "No ledger was offloaded: each is either already offloaded or still open for \
                         writing",
                    );
                }
            }
        }
    }
    let failure = all.iter().find_map(|one| Some(one.status.failure()?.to_string()));
    failure.map_or(Ok(()), |failure| Err(anyhow!(failure)))
}

/// Polls until the offload finishes, showing progress bars on a terminal.
async fn ended(admin: &Admin, topic: &str) -> anyhow::Result<Vec<Progress>> {
    let target = if watched() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let mut bars = Bars::new(target);
    loop {
        let all = admin.offload_status(topic).await?;
        if all.iter().all(|one| one.status != OffloadStatus::Running) {
            bars.together.clear()?;
            return Ok(all);
        }
        bars.show(&all)?;
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
}

/// A progress bar for each topic or partition being offloaded. A finished bar stays visible until all have
/// finished.
struct Bars {
    together: MultiProgress,
    each: BTreeMap<String, ProgressBar>,
}

impl Bars {
    fn new(target: ProgressDrawTarget) -> Self {
        Self { together: MultiProgress::with_draw_target(target), each: BTreeMap::new() }
    }

    fn show(&mut self, all: &[Progress]) -> anyhow::Result<()> {
        for one in all {
            let bar = match self.each.get(&one.topic) {
                Some(bar) => bar,
                None if one.status != OffloadStatus::Running => continue,
                None => {
                    let bar = self.together.add(ProgressBar::new(one.total_bytes));
                    let template = "{prefix}{bar:40} {bytes} of {total_bytes}, {eta} remaining";
                    bar.set_style(ProgressStyle::with_template(template)?);
                    if let Some((_, partition)) = one.topic.rsplit_once("-partition-") {
                        bar.set_prefix(format!("partition {:>3} ", weir_text::escape(partition)));
                    }
                    self.each.entry(one.topic.clone()).or_insert(bar)
                }
            };
            bar.set_length(one.total_bytes);
            bar.set_position(one.done_bytes);
            if one.status != OffloadStatus::Running {
                bar.abandon();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(partition: u32, status: OffloadStatus, done_bytes: u64) -> Progress {
        let topic = format!("persistent://public/default/old-partition-{partition}");
        Progress { topic, status, done_bytes, total_bytes: 100 }
    }

    #[test]
    fn each_partition_has_a_bar() {
        let mut bars = Bars::new(ProgressDrawTarget::hidden());
        bars.show(&[
            progress(0, OffloadStatus::Running, 10),
            progress(1, OffloadStatus::Running, 70),
            progress(2, OffloadStatus::NotRun, 0),
        ])
        .unwrap();
        bars.show(&[
            progress(0, OffloadStatus::Running, 20),
            progress(1, OffloadStatus::Success { first_unoffloaded: 3 }, 100),
            progress(2, OffloadStatus::NotRun, 0),
        ])
        .unwrap();
        let shown: Vec<_> =
            bars.each.values().map(|bar| (bar.prefix(), bar.position(), bar.is_finished())).collect();
        assert_eq!(
            shown,
            [("partition   0 ".to_owned(), 20, false), ("partition   1 ".to_owned(), 100, true)]
        );
    }
}
