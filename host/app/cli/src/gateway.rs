//! `weir gateway`: commands that inspect a gateway and manage its shared state.

mod check;
mod status;

use std::path::PathBuf;

use anyhow::ensure;
use clap::Subcommand;
use weir_client::admin::model::GatewayInit;
use weir_client::admin::routes::{ForgetInstance, GetGateway, InitGateway};
use weir_server::serve::shared_state;

use super::config::ConfigArgs;
use super::environment::env_var;
use super::global_options::GlobalOptions;
use super::output;
use super::serve::ServerArgs;

/// Subcommands of `weir gateway`.
#[derive(Debug, Subcommand)]
pub(super) enum Gateway {
    /// Show what needs attention on any instance, and then this instance's brokers, filtered subscriptions and listed
    /// namespaces.
    #[command(after_help = "Example:\n  weir gateway status")]
    Status,
    /// Check a gateway's configuration against its cluster and its shared state, before it goes live.
    ///
    /// It takes the configuration of `weir serve`, needs no running gateway, and changes nothing in the cluster. It
    /// reports the brokers' versions, addresses and settings, the gateway's rights, and choices that are unsafe in
    /// production. The exit code is 1 if there is an error.
    #[command(after_help = "Example:\n  weir gateway check --config conf/host.toml")]
    Check {
        /// The same as --config FILE.
        #[arg(conflicts_with = "config")]
        file: Option<PathBuf>,
        #[command(flatten)]
        server: ServerArgs,
    },
    /// Create the shared state in an empty store. No instance serves from gateway.state before that.
    ///
    /// The store is the gateway.state of the given configuration, or else that of the running server. A store that
    /// already has a state is left unchanged. With WEIR_SKIP_INIT=true, which the Helm chart sets for a rollback, the
    /// command does nothing.
    #[command(after_help = "Example:\n  weir gateway init --set gateway.state=s3://bucket/weir")]
    Init(ConfigArgs),
    /// Remove an instance that has stopped without a shutdown, so that changes no longer wait for it.
    #[command(after_help = "Example:\n  weir gateway forget weir-1-3fa9c1d2")]
    Forget {
        /// The instance's name in `weir gateway status`.
        name: String,
    },
}

impl Gateway {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::Status => {
                output::result(global.output, &global.admin()?.call(GetGateway {}).await?, status::print)
            }
            Self::Check { file, server } => {
                let mut sources = server.sources()?;
                sources.file = file.or(sources.file);
                check::run(sources, global.output).await
            }
            Self::Init(_) if env_var("WEIR_SKIP_INIT").is_some_and(|value| value == "true") => {
                output::confirm(global.output, "left the store as it is, because WEIR_SKIP_INIT is set")
            }
            Self::Init(args) => output::result(global.output, &init(&args, global).await?, |outcome| {
                output::line(&match outcome.created {
                    true => "created the shared state".to_owned(),
                    false => format!("the shared state already exists, at generation {}", outcome.generation),
                });
            }),
            Self::Forget { name } => {
                global.admin()?.call(ForgetInstance { instance: name.clone() }).await?;
                output::result(global.output, &serde_json::json!({ "forgotten": name }), |_| {
                    output::line(&format!("forgot instance {name}"));
                })
            }
        }
    }
}

async fn init(args: &ConfigArgs, global: &GlobalOptions) -> anyhow::Result<GatewayInit> {
    if args.is_given() || global.url.is_none() {
        let (config, _) = args.load(Vec::new())?;
        if let Some(outcome) = tokio::task::spawn_blocking(move || shared_state::init(&config)).await?? {
            return Ok(outcome);
        }
        ensure!(!args.is_given(), "this configuration has no gateway.state");
    }
    Ok(global.admin()?.call(InitGateway {}).await?)
}
