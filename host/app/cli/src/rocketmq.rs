//! `weir rocketmq`: commands that inspect RocketMQ topics.

use clap::Subcommand;
use weir_client::admin::routes::ListRocketmqTopics;

use super::global_options::GlobalOptions;
use super::output::{self, Format, Table};

/// Subcommands of `weir rocketmq`.
#[derive(Debug, Subcommand)]
pub(super) enum Rocketmq {
    /// List RocketMQ topics with their message count and the lag of each consumer group.
    #[command(after_help = "Example:\n  weir rocketmq topics orders")]
    Topics {
        /// Show only this topic. Retry and dead-letter topics are named %RETRY%GROUP and %DLQ%GROUP.
        topic: Option<String>,
    },
}

impl Rocketmq {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let Self::Topics { topic } = self;
        let topics = global.admin()?.call(ListRocketmqTopics { topic }).await?;
        if global.output == Format::Json {
            return output::json(&topics);
        }
        let mut table = Table::new(&["topic", "queues", "messages", "group", "lag"]);
        for topic in &topics {
            let messages: u64 = topic.queues.iter().map(|queue| queue.end - queue.begin.min(queue.end)).sum();
            let row = |group: String, lag: String| {
                [topic.topic.clone(), topic.queues.len().to_string(), messages.to_string(), group, lag]
            };
            if topic.groups.is_empty() {
                table.row(row("-".to_owned(), "-".to_owned()));
            }
            for group in &topic.groups {
                table.row(row(group.group.clone(), group.behind.to_string()));
            }
        }
        table.print();
        Ok(())
    }
}
