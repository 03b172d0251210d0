//! `weir demo`: a temporary server with sample extensions and generated traffic.

mod fraud_check;
mod quarantine;
mod rocketmq;
mod rounds;
mod scenario;
mod traffic;

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use weir_client::{Admin, Client, ClientOptions};
use weir_server::config::{self, Config, KeyOrigins, Sources};
use weir_server::serve::{self, Ready};

use super::global_options::GlobalOptions;
use super::output::{self, Format};

/// Time allowed for work in progress to end before the directory is removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

const SETTINGS: &[&str] = &[
    "listen.rocketmq-broker=127.0.0.1:0",
    "listen.rocketmq-filter-server=127.0.0.1:0",
    // The sample failures would fill the terminal with warnings.
    "log.filter=error",
    "storage.sync=false",
    // Recent messages stay available for previews, and older ones are deleted.
    "storage.retention-time=10m",
    "storage.retention-size=64MiB",
    "storage.min-ledger-age=2m",
    "storage.max-ledger-age=2m",
    "rocketmq.retention-time=10m",
    // A subscription that a visitor has left behind would otherwise retain all later messages.
    "broker.message-ttl=10m",
    "broker.withhold-initial-backoff=200ms",
    "broker.quarantine-after=3",
];

/// Arguments of `weir demo`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  weir demo")]
pub(super) struct Demo {
    /// Listen on any free ports, even if the default ones are available.
    #[arg(long)]
    free_ports: bool,
}

impl Demo {
    pub(super) fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let directory = tempfile::TempDir::with_prefix("weir-demo-");
        let directory = directory.context("cannot create a temporary directory; check TMPDIR")?;
        let (config, origins) = self.config(directory.path())?;
        super::logging::init(&config.log)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let result = runtime.block_on(run_until_signal(config, origins, global.output));
        runtime.shutdown_timeout(STOP_TIMEOUT);
        result.and(directory.close().context("cannot remove the temporary directory"))
    }

    /// Ignores files and the environment, which may describe a real deployment.
    fn config(&self, directory: &Path) -> anyhow::Result<(Config, KeyOrigins)> {
        let settings = SETTINGS.iter().copied().map(str::to_owned).collect();
        let (mut config, origins) =
            config::read(&Sources { settings, ..Sources::default() })?.into_result()?;
        (config.storage.data, config.plugins.directory) = (directory.join("data"), directory.join("plugins"));
        for address in
            [&mut config.listen.pulsar, &mut config.listen.admin, &mut config.listen.rocketmq_name_server]
        {
            if self.free_ports || TcpListener::bind(address.as_str()).is_err() {
                "127.0.0.1:0".clone_into(address);
            }
        }
        Ok((config, origins))
    }
}

/// Does not drain the server, because its data is discarded.
async fn run_until_signal(config: Config, origins: KeyOrigins, format: Format) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let (report, ready) = oneshot::channel();
    tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
        result = serve::run(config, origins, Sources::default(), |ready| drop(report.send(ready))) => result,
        Err(error) = async { start(ready.await?, format).await } => Err(error.context("cannot set up the demo")),
    }
}

async fn start(ready: Ready, format: Format) -> anyhow::Result<()> {
    let (url, service_url) = (format!("http://{}", ready.admin), format!("pulsar://{}", ready.pulsar));
    let admin = Admin::new(&url, None)?;
    scenario::create(&admin).await?;
    traffic::start(&Client::connect(&service_url, ClientOptions::default()).await?).await?;
    quarantine::start(admin);
    let name_server = ready.rocketmq.context("the server has no RocketMQ listener")?;
    rocketmq::start(name_server).await?;
    let text = match format {
        Format::Json => {
            serde_json::json!({ "console": format!("{url}/"), "pulsar": service_url, "rocketmq": name_server }).to_string()
        }
        Format::Table => format!(
            "console  {url}/\npulsar   {service_url}\nrocketmq {name_server}\n\n\
             Open the console to watch a sample shop's messages pass their filters. Or try these:\n  \
             export WEIR_URL={url} WEIR_SERVICE_URL={service_url}\n\n\
             Filters, and a new version in shadow mode:\n  \
             weir subscription list orders\n  \
             weir extension diff {}\n\
             A lookup table that keeps some customers' orders from `marketing`:\n  \
             weir table show {}\n\
             A transform that masks card numbers:\n  \
             weir consume payments -s me -n 3\n\
             A lister that shows each team its own topics:\n  \
             weir topic list -p team=finance\n\
             A class that a RocketMQ group has uploaded:\n  \
             weir extension show {} --scope {}@{}\n\n\
             Press Ctrl-C to stop. All data is then deleted.",
            fraud_check::CLASS,
            scenario::TABLE,
            rocketmq::CLASS,
            rocketmq::TOPIC,
            rocketmq::GROUP,
        ),
    };
    for line in text.lines() {
        output::line_if_open(line);
    }
    Ok(())
}
