//! `weir config`: validates a configuration file or prints the effective configuration.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use weir_server::config::{
    self, ConfigError, ConfigIssue, KeyOrigins, LoadedConfig, Sources, is_at_or_below,
};
use weir_server::serve::object_store::check_credentials_file;
use weir_server::serve::security::Security;
use weir_server::serve::validate_classes::{DryRunReport, dry_run_startup};

use super::environment::env_var;
use super::global_options::GlobalOptions;
use super::output::{self, Format};
use weir_auth::admin_token::Token;

#[derive(Debug, Subcommand)]
pub(super) enum Config {
    /// Report every error in a configuration file, with its location.
    ///
    /// Classes and their configurations are checked against the extensions that the server would find at
    /// startup: those registered in the data directory and those in the plugin directory. They are loaded as
    /// at startup, including native libraries, but in a temporary directory. Both directories are only read,
    /// so a server can be running on them.
    #[command(
        after_help = "Example:\n  weir config check conf/host.toml --set storage.data=data --set plugins.directory=plugins"
    )]
    Check {
        /// Configuration file to check.
        #[arg(required_unless_present = "config")]
        file: Option<PathBuf>,
        /// The same as FILE.
        #[arg(long, value_name = "FILE", conflicts_with = "file")]
        config: Option<PathBuf>,
        /// Override a key of the file, as with `weir serve`. Can be repeated.
        #[arg(long = "set", value_name = "KEY=VALUE")]
        set: Vec<String>,
        /// Check only the file, without opening extensions, certificates, keys or credentials.
        #[arg(long)]
        file_only: bool,
    },
    /// Print the effective configuration that `serve` would use, with every key. The admin token is hidden.
    #[command(
        after_help = "Example:\n  weir config print --config conf/host.toml --set limits.connections=50"
    )]
    Print(ConfigArgs),
}

/// Configuration sources. Environment variables override the file, and `--set` overrides both.
#[derive(Clone, Debug, Args)]
pub(super) struct ConfigArgs {
    /// Configuration file; conf/host.toml in the source tree documents every key [env: WEIR_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override a key of the file and the environment. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl ConfigArgs {
    /// Returns whether the command line has a file or a key.
    pub(super) fn is_given(&self) -> bool {
        self.config.is_some() || !self.set.is_empty()
    }

    /// Merges the file, the environment, `settings` and `--set`, in increasing order of precedence. Also
    /// returns where each key was set.
    pub(super) fn load(&self, settings: Vec<String>) -> anyhow::Result<(config::Config, KeyOrigins)> {
        Ok(config::read(&self.sources(settings))?.into_result()?)
    }

    pub(super) fn sources(&self, settings: Vec<String>) -> Sources {
        Sources {
            file: self.config.clone().or_else(|| env_var("WEIR_CONFIG").map(PathBuf::from)),
            // A name that is not UTF-8 cannot be one of weir's variables.
            environment: std::env::vars_os()
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
                .collect(),
            settings: settings.into_iter().chain(self.set.iter().cloned()).collect(),
        }
    }
}

impl Config {
    pub(super) fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::Check { file, config, set, file_only } => {
                let file = file.or(config).expect("clap requires one of them");
                check(&file, set, file_only, global.output)
            }
            Self::Print(args) => {
                let config = args.load(Vec::new())?.0.without_secrets();
                match global.output {
                    Format::Table => output::write(&toml::to_string(&config)?),
                    Format::Json => output::json(&serde_json::to_value(&config)?)?,
                }
                Ok(())
            }
        }
    }
}

fn check(file: &Path, settings: Vec<String>, file_only: bool, format: Format) -> anyhow::Result<()> {
    let sources = Sources { file: Some(file.to_owned()), settings, ..Sources::default() };
    let LoadedConfig { config, mut issues, origins } = config::read(&sources)?;
    let dry_run = if file_only { None } else { validate_files(&config, &origins, &mut issues) };
    if !issues.is_empty() {
        // JSON output contains only the errors.
        if format == Format::Table {
            if dry_run.is_none() && !file_only {
                output::note("extensions were not checked because the settings that locate them are invalid");
            }
            let unopened = dry_run.iter().filter(|dry_run| dry_run.classes.is_none());
            unopened
                .flat_map(|r| &r.not_checked)
                .for_each(|skipped| output::note(&format!("not checked: {skipped}")));
        }
        return Err(ConfigError::Invalid(issues).into());
    }
    config::truncation::check_not_empty(&origins)?;
    let display_path = file.display().to_string();
    let mut warnings = Vec::from_iter(config.warnings().iter().map(ToString::to_string));
    warnings.extend(dry_run.iter().flat_map(|dry_run| dry_run.class_report.warnings.clone()));
    match format {
        Format::Json => {
            let extensions = dry_run.as_ref().map(|dry_run| {
                json!({
                    "classes": dry_run.classes, "looked-at": dry_run.checked, "not-looked-at": dry_run.not_checked,
                    "not-checked": dry_run.class_report.unchecked, "refused": dry_run.rejected,
                })
            });
            output::json(
                &json!({ "file": display_path, "right": true, "extensions": extensions, "warnings": warnings }),
            )
        }
        Format::Table => {
            output::line(&format!("{display_path} is valid"));
            print(dry_run.as_ref());
            warnings.iter().for_each(|warning| output::line(&format!("warning: {warning}")));
            Ok(())
        }
    }
}

/// Opens the keys, credentials and extensions as startup would, and adds their errors to `issues`. Returns `None` if the
/// extensions cannot be located.
pub(super) fn validate_files(
    config: &config::Config,
    origins: &KeyOrigins,
    issues: &mut Vec<ConfigIssue>,
) -> Option<DryRunReport> {
    let token = Token::find(config.listen.token_source(), &config.storage.data, true);
    let secrets = [
        ("listen.token-file", "offload.to", token.map(drop).map_err(Into::into)),
        ("offload.credentials-file", "offload.to", check_credentials_file(&config.offload_store())),
        ("gateway.state-credentials-file", "gateway.state", check_credentials_file(&config.state_store())),
    ];
    for error in Security::open(config).err().into_iter().flatten() {
        if !issues.iter().any(|issue| issue.key == error.key) {
            issues.push(origins.issue(error.key.to_owned(), format!("cannot be used: {}", error.reason)));
        }
    }
    for (key, address_key, checked) in secrets {
        let already_reported = issues.iter().any(|issue| issue.key == key || issue.key == address_key);
        if let (Err(error), false) = (checked, already_reported) {
            let reason = format!("cannot be used: {}", crate::failure::format_error(&error));
            issues.push(origins.issue(key.to_owned(), reason));
        }
    }
    if issues.iter().any(|issue| locates_extensions(&issue.key)) {
        return None;
    }
    let dry_run = dry_run_startup(config);
    let class_problems = dry_run.class_report.invalid.iter().cloned();
    issues.extend(class_problems.map(|(key, reason)| origins.issue(key, reason)));
    Some(dry_run)
}

/// Returns whether an error in this key makes it impossible to locate the extensions.
fn locates_extensions(key: &str) -> bool {
    let is_storage_key =
        is_at_or_below(key, "storage") && !["storage.max-entries-per-ledger", "storage.sync"].contains(&key);
    is_storage_key || is_at_or_below(key, "plugins")
}

/// Prints what was checked and what was not.
fn print(dry_run: Option<&DryRunReport>) {
    let Some(dry_run) = dry_run else {
        output::line("not checked: classes, and the configurations of extensions and bindings (--file-only)");
        return;
    };
    for source in &dry_run.checked {
        output::line(&format!("checked against: {source}"));
    }
    if let Some(classes) = dry_run.classes {
        let classes = output::pluralize(classes as u64, "class", "classes");
        output::line(&format!("{classes} would be available after startup"));
    }
    for file in &dry_run.rejected {
        output::line(&format!("would not be active: {}: {}", file.path.display(), file.reason));
    }
    for skipped in dry_run.not_checked.iter().chain(&dry_run.class_report.unchecked) {
        output::line(&format!("not checked: {skipped}"));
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
        let Some(ConfigError::Invalid(issues)) = error.downcast_ref() else { panic!("{error:#}") };
        assert_eq!(issues.iter().map(|issue| &*issue.key).collect::<Vec<_>>(), ["limits.connections"]);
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
        for key in ["storage", "storage.data", "storage.dta", "plugins", "plugins.directory"] {
            assert!(locates_extensions(key), "{key}");
        }
        for key in ["storage.max-entries-per-ledger", "limits.connections", "storages.data", ""] {
            assert!(!locates_extensions(key), "{key}");
        }
    }
}
