//! `weir extension`: commands that manage extensions.

mod register;
mod show;

use std::path::PathBuf;

use bytes::Bytes;
use clap::Subcommand;
use serde_json::Value;
use weir_client::admin::model::{self, build_label};
use weir_client::admin::routes::{
    ActivateExtension, GetExtension, GetLister, GetLog, ListExtensions, ListMissingClasses, ListRefusedFiles,
    RemoveConfig, RemoveExtension, RollBackExtension, SetConfig,
};
use weir_registry::Inspection;
use weir_text::ShellCommand;

use super::candidate::Replay;
use super::config_argument::read_config;
use super::global_options::GlobalOptions;
use super::output::{self, Format, Table, confirm, or_dash};
use super::recovery::Recover;
use super::{arguments, artifact, candidate, manifest};

#[derive(Debug, Subcommand)]
pub(super) enum Extension {
    /// List the extensions, the classes that are missing, and the plugin files that are not active.
    #[command(after_help = "Example:\n  weir extension list -o json")]
    List,
    /// Show the state, limits, counters and versions of an extension. JSON output has further details.
    #[command(after_help = "Example:\n  weir extension show demo.LateFlights")]
    Show {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Show this RocketMQ group's own registration.
        #[arg(long, value_name = "TOPIC@GROUP")]
        scope: Option<String>,
    },
    /// Show what an extension has logged recently, and its failed calls.
    #[command(
        after_help = "Examples:\n  weir extension logs demo.LateFlights -n 20\n  weir extension logs demo.LateFlights -f -o json"
    )]
    Logs {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Keep printing new lines as they are logged.
        #[arg(short, long)]
        follow: bool,
        /// Number of recent lines to show first. At most 1000 are retained.
        #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = arguments::number, allow_negative_numbers = true)]
        lines: u64,
        /// Show the log of the candidate, replays and dry runs, instead of the active version's.
        #[arg(long)]
        shadow: bool,
    },
    /// Register a component with the running server, replacing the active version of its class.
    #[command(
        after_help = "Examples:\n  weir extension register plugins/late-flights.wasm --config '{\"minutes\": 30}'\n  weir extension register oci://registry.example.com/filters/late-flights:1.0 --tenant acme"
    )]
    Register(register::Register),
    /// Publish a component to an OCI registry. Credentials come from Docker's config.json.
    #[command(
        after_help = "Example:\n  weir extension push plugins/late-flights.wasm oci://registry.example.com/filters/late-flights:1.0"
    )]
    Push {
        /// Component file.
        file: PathBuf,
        /// Where to publish it.
        #[arg(value_name = "oci://REGISTRY/NAME:TAG")]
        reference: String,
    },
    /// Compare the candidate of a class with the active version: agreements, differences and cost.
    #[command(after_help = "Example:\n  weir extension diff demo.LateFlights -o json")]
    Diff {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
    },
    /// Activate the candidate of a class, with the configuration it was registered with.
    #[command(after_help = "Example:\n  weir extension promote demo.LateFlights")]
    Promote {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Activate it without a trial, even if it was rolled back, fails on recent listings, or rejects a binding's
        /// configuration.
        #[arg(long)]
        force: bool,
    },
    /// Evaluate stored messages with both the candidate and the active version of a class, without delivering
    /// them.
    Replay(Replay),
    /// Restore the previous version, and print the commands that return the messages that were rejected.
    #[command(
        after_help = "Examples:\n  weir extension rollback demo.LateFlights --rewind\n  weir extension rollback demo.LateFlights --to 1.2.0+3fa9c1d2\n  weir extension rollback demo.LateFlights --config --rewind\n  weir extension rollback demo.LateFlights --config --to 5d41402a"
    )]
    Rollback {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Roll back even if the previous version rejects a binding's configuration. Delivery pauses for such
        /// a binding unless its failure policy is `deliver`.
        #[arg(long)]
        force: bool,
        /// Keep the version that weir has restored after a failed trial, and resume the subscriptions that it has paused.
        #[arg(long, conflicts_with_all = ["force", "to", "rewind"])]
        accept: bool,
        /// Restore this version from weir extension show, and discard the later ones. With --config, restore this
        /// configuration. Safe to repeat without --rewind.
        #[arg(long, value_name = "VERSION")]
        to: Option<String>,
        /// Restore the previous configuration instead of the previous version. Each repetition goes further back, unless
        /// you add --to.
        #[arg(long, conflicts_with_all = ["accept", "force"])]
        config: bool,
        #[command(flatten)]
        recover: Recover,
    },
    /// Activate a native library again after it has crashed this server. Remove the cause first.
    #[command(after_help = "Example:\n  weir extension activate demo.LateFlights")]
    Activate {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
    },
    /// Set the configuration of a class. It takes effect at once, if it is valid.
    #[command(
        after_help = "Examples:\n  weir extension configure demo.LateFlights '{\"minutes\": 30}'\n  weir extension configure weir.Tag --clear"
    )]
    Configure {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Configuration: inline JSON or the path of a JSON file.
        #[arg(value_name = "FILE|JSON", required_unless_present = "clear")]
        config: Option<String>,
        /// Remove the configuration of the class.
        #[arg(long, conflicts_with = "config")]
        clear: bool,
        /// Show how the verdicts on recent messages and topic listings would change, and change nothing.
        #[arg(long, conflicts_with = "clear")]
        dry_run: bool,
    },
    /// Show an artifact's metadata without registering it. This loads the artifact locally, so inspect only
    /// files that you trust.
    #[command(after_help = "Example:\n  weir extension inspect plugins/late-flights.wasm")]
    Inspect {
        /// Artifact file: a component or a native library.
        file: PathBuf,
    },
    /// Remove an extension from the running server.
    #[command(after_help = "Example:\n  weir extension remove demo.LateFlights --force")]
    Remove {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Remove it even if it is in use. Deliveries and listings that depend on it then wait, except for
        /// bindings with --on-failure deliver.
        #[arg(long)]
        force: bool,
        /// Remove only the candidate and keep the active version.
        #[arg(long, conflicts_with = "force")]
        shadow: bool,
        /// Remove this RocketMQ group's own registration. Running consumers of the group will register it
        /// again.
        #[arg(long, value_name = "TOPIC@GROUP", conflicts_with_all = ["force", "shadow"])]
        scope: Option<String>,
    },
}

impl Extension {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::Inspect { file } => {
                output::result(global.output, &artifact::inspect(&file)?, print_inspection)
            }
            Self::List => list(global).await,
            Self::Show { class, scope } => output::result(
                global.output,
                &global.admin()?.call(GetExtension { class, scope }).await?,
                show::print,
            ),
            Self::Logs { class, follow, lines, shadow } => {
                logs(global, GetLog { class, lines: lines.try_into().ok(), follow, shadow }).await
            }
            Self::Diff { class } => candidate::diff(global, &class).await,
            Self::Promote { class, force } => candidate::promote(global, &class, force).await,
            Self::Replay(replay) => replay.run(global).await,
            Self::Push { file, reference } => artifact::push(&file, &reference, global.output).await,
            Self::Register(register) => register.run(global).await,
            Self::Rollback { class, force, accept, to, config, recover } => {
                let has_target = to.is_some();
                let route = RollBackExtension {
                    class,
                    force,
                    accept,
                    to,
                    config,
                    recover: recover.rewind,
                    expect: None,
                };
                let rollback = global.admin()?.call(route).await?;
                if accept {
                    return report_acceptance(global, &rollback.restored);
                } else if config {
                    report_config(global, &rollback, has_target)?;
                } else {
                    report_version(global, &rollback)?;
                }
                recover.report(global, &rollback)
            }
            Self::Activate { class } => {
                global.admin()?.call(ActivateExtension { class: class.clone(), expect: None }).await?;
                confirm(global.output, &format!("{class} is active again"))
            }
            Self::Configure { class, config: Some(config), dry_run: true, .. } => {
                let mut extension = model::ManifestExtension::default();
                extension.class = class;
                extension.config = Some(read_config(&config)?);
                preview(global, extension, &[], false).await
            }
            Self::Configure { class, config: Some(config), .. } => {
                let config = read_config(&config)?;
                global.admin()?.call_with(SetConfig { class: class.clone(), expect: None }, &config).await?;
                confirm(global.output, &format!("{class} is configured"))
            }
            Self::Configure { class, config: None, .. } => {
                global.admin()?.call(RemoveConfig { class: class.clone(), expect: None }).await?;
                confirm(global.output, &format!("{class} is no longer configured"))
            }
            Self::Remove { class, force, shadow, scope } => {
                let text = match &scope {
                    Some(scope) => format!("removed {class} of {scope}"),
                    None if shadow => {
                        format!("removed the candidate of {class}; the active version is unchanged")
                    }
                    None => format!("removed {class}"),
                };
                global.admin()?.call(RemoveExtension { class, force, shadow, scope, expect: None }).await?;
                confirm(global.output, &text)
            }
        }
    }
}

/// Compares a manifest that has only this extension.
async fn preview(
    global: &GlobalOptions,
    extension: model::ManifestExtension,
    artifacts: &[Bytes],
    force: bool,
) -> anyhow::Result<()> {
    let (name, mut wanted) = (extension.class.clone(), model::Manifest::default());
    wanted.extensions.push(extension);
    manifest::preview_part(global, &name, &wanted, artifacts, force).await
}

async fn list(global: &GlobalOptions) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let extensions = admin.call(ListExtensions {}).await?;
    let rejected = admin.call(ListRefusedFiles {}).await?;
    let missing = admin.call(ListMissingClasses {}).await?;
    let lister = admin.call(GetLister {}).await?.class;
    if global.output == Format::Json {
        let all = serde_json::json!({ "extensions": extensions, "refused": rejected, "missing": missing, "lister": lister });
        return output::json(&all);
    }
    let mut table = Table::new(&["class", "kind", "form", "version", "crc32", "state", "source"]);
    for extension in &extensions {
        let class = match &extension.scope {
            None => extension.class.clone(),
            Some(group) => format!("{} of {group}", extension.class),
        };
        let is_in_use = extension.scope.is_none() && lister == extension.class;
        table.row([
            class,
            extension.kinds.join(", ") + if is_in_use { " (in use)" } else { "" },
            extension.form.clone(),
            or_dash(&build_label(&extension.version, &extension.sha256)),
            or_dash(&extension.crc32),
            match extension.other.get("trial") {
                Some(Value::Object(_)) => format!("{}, on trial", extension.state_text()),
                _ => extension.state_text(),
            },
            extension.source.clone(),
        ]);
    }
    table.print();
    for model::Extension { class, .. } in extensions.iter().filter(|extension| extension.is_unconfigured()) {
        output::paragraph(&configuration_note(class));
    }
    extensions.iter().filter_map(candidate::list_note).for_each(|note| output::paragraph(&note));
    for extension in &extensions {
        // Skip errors about inactive files, which are printed below.
        let is_about_file = |file: &model::RefusedFile| {
            extension
                .last_error
                .as_ref()
                .is_some_and(|error| error.contains(&file.path) && error.contains(&file.reason))
        };
        if let Some(last_error) = last_error_text(extension).filter(|_| !rejected.iter().any(is_about_file)) {
            output::paragraph(&format!("{}: last error: {last_error}", extension.class));
        }
    }
    for model::MissingClass { class, reason, .. } in &missing {
        output::paragraph(&format!("not registered: {class}: {reason}"));
    }
    for model::RefusedFile { path, reason, since, .. } in &rejected {
        output::paragraph(&format!("not active: {path} (since {}): {reason}", output::format_time(*since)));
    }
    Ok(())
}

/// Returns the last error of an extension, prefixed with its time.
fn last_error_text(extension: &model::Extension) -> Option<String> {
    let error = extension.last_error.as_ref()?;
    Some(match extension.last_error_at {
        Some(at) => format!("{}: {error}", output::format_time(at)),
        None => error.clone(),
    })
}

async fn logs(global: &GlobalOptions, route: GetLog) -> anyhow::Result<()> {
    let mut lines = global.admin()?.stream(route).await?;
    while let Some(entry) = lines.next().await? {
        if global.output == Format::Json {
            output::json_line(&entry)?;
            continue;
        }
        let model::LogLine { at, level, version, sha256, about, text, .. } = entry;
        let version = build_label(&version, &sha256);
        let level = level.to_uppercase();
        let context = about.map(|context| format!("[{context}] ")).unwrap_or_default();
        output::log_entry(&format!("{} {level:5} {version} {context}", output::format_time(at)), &text);
    }
    Ok(())
}

fn report_version(
    global: &GlobalOptions,
    rollback: &model::Rollback<model::RolledBack>,
) -> anyhow::Result<()> {
    let model::RolledBack { class, version, sha256, from_version, from_sha256, configuration_too, .. } =
        &rollback.restored;
    let config_note = if *configuration_too { " and its previous configuration" } else { "" };
    let (to, from) = (build_label(version, sha256), build_label(from_version, from_sha256));
    if rollback.recovery.unchanged {
        confirm(global.output, &format!("{class} already has version {to}; nothing changed"))?;
    } else {
        confirm(global.output, &format!("rolled back {class} to version {to}{config_note}"))?;
        let refusal = format!(
            "weir now refuses version {from}, unless you use --force or change the class's configuration, limits or grants"
        );
        confirm(global.output, &refusal)?;
    }
    Ok(())
}

fn report_config(
    global: &GlobalOptions,
    rollback: &model::Rollback<model::RolledBack>,
    has_target: bool,
) -> anyhow::Result<()> {
    let class = &rollback.restored.class;
    let active = match &rollback.restored.restored_config {
        Some(restored) => format!(
            "the configuration {}: {}",
            build_label("", &restored.sha256),
            show::config_text(&restored.config)
        ),
        None => "its previous configuration".to_owned(),
    };
    if !rollback.recovery.unchanged {
        confirm(global.output, &format!("rolled back {class} to {active}"))?;
    } else {
        confirm(global.output, &format!("nothing changed, because {class} already has {active}"))?;
        if !has_target {
            let show = ShellCommand::new("weir extension show").arg(class);
            let advice = format!("to restore another configuration, add --to with one that `{show}` lists");
            confirm(global.output, &advice)?;
        }
    }
    Ok(())
}

fn report_acceptance(global: &GlobalOptions, accepted: &model::RolledBack) -> anyhow::Result<()> {
    if global.output == Format::Json {
        return output::json(accepted);
    }
    let (class, version) = (&accepted.class, build_label(&accepted.version, &accepted.sha256));
    output::line(&format!(
        "accepted the rollback of {class}; version {version} now serves all its subscriptions"
    ));
    Ok(())
}

fn print_inspection(inspection: &Inspection) {
    let kinds: Vec<&str> = inspection.kinds.iter().map(|kind| kind.as_str()).collect();
    let reads = match (&inspection.reads, &inspection.reads_note) {
        (Some(reads), _) => or_dash(&reads.join(", ")),
        (None, note) => {
            format!("depends on the configuration; without one: {}", note.as_deref().unwrap_or("nothing"))
        }
    };
    let mut table = Table::default();
    table.pairs([
        ("class", inspection.class.to_string()),
        ("kind", kinds.join(", ")),
        ("form", inspection.form.as_str().to_owned()),
        ("version", build_label(&inspection.version, &inspection.sha256)),
        ("contract", inspection.contract.clone()),
        ("crc32", inspection.crc32.clone()),
        ("sha256", inspection.sha256.clone()),
        ("size", output::format_size(inspection.size)),
        ("reads", reads),
        ("configuration", inspection.schema.to_string()),
    ]);
    table.print();
}

fn configuration_note(class: &str) -> String {
    let configure = ShellCommand::new("weir extension configure").arg(class).arg("{…}");
    format!("{class} needs a configuration: run {configure}, or give each binding its own")
}
