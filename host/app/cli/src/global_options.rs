//! The options that every command accepts, and the clients that they configure.

use std::io::IsTerminal as _;
use std::sync::Arc;

use clap::Args;
use parking_lot::Mutex;
use weir_client::{Admin, AdminError, Client, ClientOptions};

use super::credentials::Credentials;
use super::environment::option_or_env;
use super::output::{self, Format};
use super::progress;

/// URLs of a server that uses the default listen addresses.
const DEFAULT_URL: &str = "http://127.0.0.1:8080";
const DEFAULT_SERVICE_URL: &str = "pulsar://127.0.0.1:6650";

/// Options accepted by every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(super) struct GlobalOptions {
    /// Output format.
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value_t = Format::Table)]
    pub(super) output: Format,
    /// Admin URL of the weir server [env: WEIR_URL] [default: http://127.0.0.1:8080]
    #[arg(long, global = true, value_name = "URL")]
    pub(super) url: Option<String>,
    /// Pulsar service URL of the weir server [env: WEIR_SERVICE_URL] [default: pulsar://127.0.0.1:6650]
    #[arg(long, global = true, value_name = "URL")]
    service_url: Option<String>,
    #[command(flatten)]
    credentials: Credentials,
    /// The error of a change that is stored, but unconfirmed. It waits until the command has printed its report.
    #[arg(skip)]
    unconfirmed: Arc<Mutex<Option<AdminError>>>,
}

impl GlobalOptions {
    /// Returns the environment variables of the options that were not given.
    pub(super) fn fallback_variables(&self) -> Vec<&'static str> {
        [("WEIR_URL", self.url.is_some()), ("WEIR_SERVICE_URL", self.service_url.is_some())]
            .into_iter()
            .chain(self.credentials.variables())
            .filter(|(_, is_given)| !is_given)
            .map(|(name, _)| name)
            .collect()
    }

    pub(super) fn admin(&self) -> anyhow::Result<Admin> {
        self.admin_showing_progress(std::io::stderr().is_terminal())
    }

    pub(super) fn admin_showing_progress(&self, is_shown: bool) -> anyhow::Result<Admin> {
        let url = option_or_env(self.url.as_ref(), "WEIR_URL")?.unwrap_or_else(|| DEFAULT_URL.to_owned());
        let admin = Admin::with_security(&url, self.credentials.load()?)?;
        let admin = admin.on_progress(progress::handler(is_shown && self.output == Format::Table));
        let (unconfirmed, format) = (Arc::clone(&self.unconfirmed), self.output);
        let admin = admin.on_unconfirmed(move |error| {
            *unconfirmed.lock() = Some(error);
            if format == Format::Json {
                output::hold_notes();
            }
        });
        Ok(admin.on_warning(|warning| output::note(&format!("warning: {warning}"))))
    }

    /// Fails if an instance has not confirmed the command's change.
    pub(super) fn check_confirmed(&self) -> anyhow::Result<()> {
        self.unconfirmed.lock().take().map_or(Ok(()), |error| Err(error.into()))
    }

    pub(super) async fn client(&self) -> anyhow::Result<Client> {
        let url = option_or_env(self.service_url.as_ref(), "WEIR_SERVICE_URL")?;
        let url = url.unwrap_or_else(|| DEFAULT_SERVICE_URL.to_owned());
        Ok(Client::connect_with(&url, ClientOptions::default(), self.credentials.load_for_pulsar()?).await?)
    }
}
