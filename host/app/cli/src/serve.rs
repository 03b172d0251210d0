//! `weir serve`: loads the configuration and runs the server.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tracing::warn;
use weir_server::config::{Sources, foreign_variables};
use weir_server::serve::Ready;

use super::config::ConfigArgs;

/// Arguments of `weir serve`. See [`weir_server::serve`].
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  weir serve --data data --plugins plugins --set listen.pulsar=0.0.0.0:6650"
)]
pub(super) struct Serve {
    #[command(flatten)]
    server: ServerArgs,
}

/// The configuration of a server.
#[derive(Debug, Args)]
pub(super) struct ServerArgs {
    #[command(flatten)]
    chosen: ConfigArgs,
    /// Data directory. Same as --set storage.data=DIR.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Plugin directory. Same as --set plugins.directory=DIR.
    #[arg(long, value_name = "DIR")]
    plugins: Option<PathBuf>,
}

impl ServerArgs {
    pub(super) fn sources(&self) -> anyhow::Result<Sources> {
        let mut settings = Vec::new();
        for (key, dir) in [("storage.data", &self.data), ("plugins.directory", &self.plugins)] {
            if let Some(dir) = dir {
                let dir = dir.to_str().with_context(|| format!("{} is not valid UTF-8", dir.display()))?;
                settings.push(format!("{key}={dir}"));
            }
        }
        Ok(self.chosen.sources(settings))
    }
}

impl Serve {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let sources = self.server.sources()?;
        let (config, origins) = weir_server::config::read(&sources)?.into_result()?;
        super::logging::init(&config.log)?;
        let names: Vec<String> =
            std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect();
        let unknown = foreign_variables(names.iter().map(String::as_str));
        if !unknown.is_empty() {
            warn!(
                variables = unknown.join(", "),
                "ignoring unknown environment variables with the WEIR_ prefix"
            );
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let print_banner = |ready: Ready| super::logging::print(&ready.banner);
        let serving = weir_server::serve::run(config, origins, sources, print_banner);
        let result = runtime.block_on(serving);
        // A thread blocked on the disk or in a native library must not keep the process alive.
        runtime.shutdown_background();
        result
    }
}
