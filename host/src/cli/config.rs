//! `weir config`: validates a configuration file or prints the effective configuration.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use super::{Format, Global, output, variable};
use crate::config::{self, ConfigError, Places, Read, Sources, is_at_or_below};
use crate::serve::named::{Rehearsed, rehearse};
use crate::serve::offload::check_credentials_file;
use crate::token::Token;

#[derive(Debug, Subcommand)]
pub(super) enum Config {
    /// Report every error in a configuration file, with its location.
    ///
    /// Classes and their configurations are checked against the extensions that the server would find at
    /// startup: those registered in the data directory and those in the plugin directory. They are loaded as
    /// at startup, including native libraries, but in a temporary directory. Both directories are only read,
    /// so a server can be running on them.
    #[command(
        after_help = "Example:\n  weir config check conf/host.toml --set storage.data=data --set plugins.folder=plugins"
    )]
    Check {
        /// Configuration file to check.
        file: PathBuf,
        /// Override a key of the file, as with `weir serve`. Can be repeated.
        #[arg(long = "set", value_name = "KEY=VALUE")]
        set: Vec<String>,
        /// Check only the file, without opening extensions, the token file or the credentials file.
        #[arg(long)]
        file_only: bool,
    },
    /// Print the effective configuration that `serve` would use, with every key.
    #[command(
        after_help = "Example:\n  weir config print --config conf/host.toml --set limits.connections=50"
    )]
    Print(Chosen),
}

/// Configuration sources. Environment variables override the file, and `--set` overrides both.
#[derive(Clone, Debug, Args)]
pub(super) struct Chosen {
    /// Configuration file; conf/host.toml in the source tree documents every key [env: WEIR_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override a key of the file and the environment. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Chosen {
    /// Merges the file, the environment, `settings` and `--set`, in increasing order of precedence. Also
    /// returns where each key was set.
    pub(super) fn load(&self, settings: Vec<String>) -> anyhow::Result<(config::Config, Places)> {
        let sources = Sources {
            file: self.config.clone().or_else(|| variable("WEIR_CONFIG").map(PathBuf::from)),
            // A name that is not UTF-8 cannot be one of weir's variables.
            environment: std::env::vars_os()
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
                .collect(),
            settings: settings.into_iter().chain(self.set.iter().cloned()).collect(),
        };
        Ok(config::read(&sources)?.right()?)
    }
}

impl Config {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Self::Check { file, set, file_only } => check(&file, set, file_only, global.output),
            Self::Print(chosen) => {
                let (config, _) = chosen.load(Vec::new())?;
                match global.output {
                    Format::Table => output::write(&toml::to_string(&config)?),
                    Format::Json => output::json(&config)?,
                }
                Ok(())
            }
        }
    }
}

fn check(file: &Path, settings: Vec<String>, file_only: bool, format: Format) -> anyhow::Result<()> {
    let sources = Sources { file: Some(file.to_owned()), settings, ..Sources::default() };
    let Read { config, mut wrong, places } = config::read(&sources)?;
    if !file_only {
        let secrets = [
            (
                "listen.token-file",
                Token::look(&config.listen, &config.storage.data, true).map(drop).map_err(Into::into),
            ),
            ("offload.credentials-file", check_credentials_file(&config.offload)),
        ];
        for (key, checked) in secrets {
            let is_known = wrong.iter().any(|issue| issue.key == key || issue.key == "offload.to");
            if let (Err(error), false) = (checked, is_known) {
                wrong.push(
                    places.wrong(key.to_owned(), format!("cannot be used: {}", output::in_words(&error))),
                );
            }
        }
    }
    let lost = wrong.iter().any(|issue| says_where_extensions_lie(&issue.key));
    let rehearsed = (!file_only && !lost).then(|| rehearse(&config));
    if let Some(rehearsed) = &rehearsed {
        let named = rehearsed.named.wrong.iter().cloned();
        wrong.extend(named.map(|(key, reason)| places.wrong(key, reason)));
    }
    if !wrong.is_empty() {
        // JSON output contains only the errors.
        if format == Format::Table {
            if lost && !file_only {
                output::note("extensions were not checked because the settings that locate them are invalid");
            }
            let unopened = rehearsed.iter().filter(|rehearsed| rehearsed.classes.is_none());
            unopened
                .flat_map(|r| &r.not_looked_at)
                .for_each(|not| output::note(&format!("not checked: {not}")));
        }
        return Err(ConfigError::Wrong(wrong).into());
    }
    let shown = file.display().to_string();
    match format {
        Format::Json => output::json(&as_json(&shown, rehearsed.as_ref())),
        Format::Table => {
            output::line(&format!("{shown} is valid"));
            print(rehearsed.as_ref());
            Ok(())
        }
    }
}

/// Returns whether an error in this key makes it impossible to locate the extensions.
fn says_where_extensions_lie(key: &str) -> bool {
    let of_storage =
        is_at_or_below(key, "storage") && !["storage.max-entries-per-ledger", "storage.sync"].contains(&key);
    of_storage || is_at_or_below(key, "plugins")
}

fn as_json(file: &str, rehearsed: Option<&Rehearsed>) -> serde_json::Value {
    match rehearsed {
        None => json!({ "file": file, "right": true, "extensions": null }),
        Some(rehearsed) => json!({
            "file": file,
            "right": true,
            "extensions": {
                "classes": rehearsed.classes,
                "looked-at": rehearsed.looked_at,
                "not-looked-at": rehearsed.not_looked_at,
                "not-checked": rehearsed.named.unknown,
                "refused": rehearsed.refused,
            },
        }),
    }
}

/// Prints what was checked and what was not.
fn print(rehearsed: Option<&Rehearsed>) {
    let Some(rehearsed) = rehearsed else {
        output::line("not checked: classes, and the configurations of extensions and bindings (--file-only)");
        return;
    };
    for looked_at in &rehearsed.looked_at {
        output::line(&format!("checked against: {looked_at}"));
    }
    if let Some(classes) = rehearsed.classes {
        let classes = output::counted(classes as u64, "class", "classes");
        output::line(&format!("{classes} would be available after startup"));
    }
    for file in &rehearsed.refused {
        output::line(&format!("would not be active: {}: {}", file.path.display(), file.reason));
    }
    for not in rehearsed.not_looked_at.iter().chain(&rehearsed.named.unknown) {
        output::line(&format!("not checked: {not}"));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn errors_are_reported_even_if_extensions_cannot_be_inspected() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("host.toml");
        fs::write(&file, "[limits]\nconnections = 0\n").unwrap();
        fs::create_dir_all(home.path().join("data/extensions")).unwrap();
        fs::write(home.path().join("data/extensions/registrations"), "not a directory").unwrap();
        let data = format!("storage.data={}", home.path().join("data").display());
        let error = check(&file, vec![data], false, Format::Json).unwrap_err();
        let Some(ConfigError::Wrong(wrong)) = error.downcast_ref() else { panic!("{error:#}") };
        assert_eq!(wrong.iter().map(|issue| &*issue.key).collect::<Vec<_>>(), ["limits.connections"]);
    }

    #[test]
    fn secret_files_are_validated_as_at_startup() {
        let home = tempfile::tempdir().unwrap();
        let (file, secrets) = (home.path().join("host.toml"), home.path().join("secrets"));
        fs::write(&secrets, "AWS_ACCESS_KEY_ID=id\nsecret\n").unwrap();
        let (data, secrets) = (home.path().join("data"), secrets.display());
        let text = format!(
            "[listen]\ntoken-file = '{secrets}'\n[offload]\nto = 's3://b'\ncredentials-file = '{secrets}'\n\
             [storage]\ndata = '{}'",
            data.display()
        );
        fs::write(&file, text).unwrap();
        let error = check(&file, Vec::new(), false, Format::Json).unwrap_err().to_string();
        assert!(error.contains("line 2: listen.token-file cannot be used: token file"), "{error}");
        assert!(
            error.contains("line 5: offload.credentials-file cannot be used: line 2: expected"),
            "{error}"
        );
    }

    #[test]
    fn storage_and_plugin_keys_locate_extensions() {
        for key in ["storage", "storage.data", "storage.dta", "plugins", "plugins.folder"] {
            assert!(says_where_extensions_lie(key), "{key}");
        }
        for key in ["storage.max-entries-per-ledger", "limits.connections", "storages.data", ""] {
            assert!(!says_where_extensions_lie(key), "{key}");
        }
    }
}
