//! `weir extension`: commands that manage extensions.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::Value;
use weir_client::admin::model;
use weir_registry::Inspection;

use super::artifact::Component;
use super::candidate::Replay;
use super::config_argument::read_config;
use super::output::{self, Table, confirm, or_dash};
use super::{Format, GlobalOptions, arguments, artifact, candidate};

#[derive(Debug, Subcommand)]
pub(super) enum Extension {
    /// List extensions with their class, form, version, checksum and state, plus missing classes and rejected
    /// files.
    #[command(after_help = "Example:\n  weir extension list -o json")]
    List,
    /// Show the details of an extension.
    #[command(after_help = "Example:\n  weir extension show demo.LateFlights")]
    Show {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Show this RocketMQ group's own registration.
        #[arg(long, value_name = "TOPIC@GROUP")]
        scope: Option<String>,
    },
    /// Show the log of an extension: time, level, version, topic, subscription and text. Only recent lines
    /// are retained.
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
    },
    /// Register a component with the running server, replacing the active version of its class.
    #[command(
        after_help = "Examples:\n  weir extension register plugins/late-flights.wasm --config '{\"minutes\": 30}'\n  weir extension register oci://registry.example.com/filters/late-flights:1.0 --tenant acme"
    )]
    Register {
        /// Component file, a pipe such as /dev/stdin, or oci://REGISTRY/NAME:TAG, which is pulled with its
        /// signatures. Native libraries can only be loaded from the plugin directory.
        file: PathBuf,
        /// Signature of the component: the file that cosign sign-blob --bundle writes.
        #[arg(long, value_name = "BUNDLE")]
        signature: Option<PathBuf>,
        /// Class name to register. Defaults to the class that the component declares.
        #[arg(long, value_parser = arguments::class)]
        class: Option<String>,
        /// Register it for this tenant only, as the class CLASS@TENANT.
        #[arg(long)]
        tenant: Option<String>,
        /// Configuration: inline JSON or the path of a JSON file. It is activated atomically with the
        /// component.
        #[arg(long, value_name = "FILE|JSON")]
        config: Option<String>,
        /// Activate without a trial, even if this artifact was rolled back or rejects a binding's
        /// configuration. Delivery pauses for such a binding unless its failure policy is `deliver`.
        #[arg(long)]
        force: bool,
        /// Register as a candidate, which runs in shadow mode and does not affect delivery.
        #[arg(long, conflicts_with = "force")]
        shadow: bool,
    },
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
        /// Activate without a trial, even if this artifact was rolled back or rejects a binding's
        /// configuration.
        #[arg(long)]
        force: bool,
    },
    /// Evaluate stored messages with both the candidate and the active version of a class, without delivering
    /// them.
    Replay(Replay),
    /// Roll back to the previous version. The current version can then be activated again only with --force.
    #[command(after_help = "Example:\n  weir extension rollback demo.LateFlights")]
    Rollback {
        /// Class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Roll back even if the previous version rejects a binding's configuration. Delivery pauses for such
        /// a binding unless its failure policy is `deliver`.
        #[arg(long)]
        force: bool,
    },
    /// Configure a registered extension. The configuration is validated against its schema and takes effect
    /// immediately.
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
            Self::Show { class, scope } => show(global, &class, scope.as_deref()).await,
            Self::Logs { class, follow, lines } => logs(global, &class, follow, lines).await,
            Self::Diff { class } => candidate::diff(global, &class).await,
            Self::Promote { class, force } => candidate::promote(global, &class, force).await,
            Self::Replay(replay) => replay.run(global).await,
            Self::Push { file, reference } => artifact::push(&file, &reference, global.output).await,
            Self::Register { file, signature, class, tenant, config, force, shadow } => {
                let component = artifact::fetch(&file, signature.as_deref(), global.output).await?;
                let config = config.as_deref().map(read_config).transpose()?;
                let class = class.map_or_else(|| artifact::class_of(&component.bytes, &file), Ok)?;
                let class = artifact::full_name(class, tenant.as_deref())?;
                match shadow {
                    true => candidate::register(global, &class, component, config.as_ref()).await,
                    false => register(global, &class, component, config.as_ref(), force).await,
                }
            }
            Self::Rollback { class, force } => roll_back(global, &class, force).await,
            Self::Configure { class, config: Some(config), .. } => {
                let config = read_config(&config)?;
                global.admin()?.set_extension_config(&class, &config).await?;
                confirm(global.output, &format!("{class} is configured"))
            }
            Self::Configure { class, config: None, .. } => {
                global.admin()?.remove_extension_config(&class).await?;
                confirm(global.output, &format!("{class} is no longer configured"))
            }
            Self::Remove { class, shadow: true, .. } => {
                global.admin()?.remove_candidate(&class).await?;
                let text = format!("removed the candidate of {class}; the active version is unchanged");
                confirm(global.output, &text)
            }
            Self::Remove { class, scope: Some(scope), .. } => {
                global.admin()?.remove_from_group(&class, &scope).await?;
                confirm(global.output, &format!("removed {class} of {scope}"))
            }
            Self::Remove { class, force, .. } => {
                global.admin()?.remove_extension(&class, force).await?;
                confirm(global.output, &format!("removed {class}"))
            }
        }
    }
}

async fn list(global: &GlobalOptions) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let extensions = admin.extensions().await?;
    let rejected = admin.rejected_files().await?;
    let missing = admin.missing_classes().await?;
    if global.output == Format::Json {
        let all = serde_json::json!({ "extensions": extensions, "refused": rejected, "missing": missing });
        return output::json(&all);
    }
    let mut table = Table::new(&["class", "kind", "form", "version", "crc32", "state", "source"]);
    for extension in &extensions {
        let class = match &extension.scope {
            None => extension.class.clone(),
            Some(group) => format!("{} of {group}", extension.class),
        };
        table.row([
            class,
            extension.kinds.join(", "),
            extension.form.clone(),
            or_dash(&extension.version),
            or_dash(&extension.crc32),
            match extension.other.get("trial") {
                Some(Value::Object(_)) => format!("{}, on trial", extension.state),
                _ => extension.state.clone(),
            },
            extension.source.clone(),
        ]);
    }
    table.print();
    for model::Extension { class, .. } in extensions.iter().filter(|extension| extension.is_unconfigured()) {
        output::paragraph(&format!(
            "{class} needs a configuration: run weir extension configure {class} '{{…}}', or give \
                 each binding its own"
        ));
    }
    extensions.iter().filter_map(candidate::list_note).for_each(|note| output::paragraph(&note));
    for extension in &extensions {
        // Skip errors about inactive files, which are printed below.
        let is_about_file = |file: &model::RefusedFile| {
            extension.last_error.as_ref() == Some(&format!("{}: {}", file.path, file.reason))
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

async fn show(global: &GlobalOptions, class: &str, scope: Option<&str>) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let extension = match scope {
        Some(scope) => admin.extension_of_group(class, scope).await?,
        None => admin.extension(class).await?,
    };
    if global.output == Format::Json {
        return output::json(&extension);
    }
    let last_error_text = last_error_text(&extension);
    let model::Extension { kinds, form, version, state, since, source, crc32, sha256, mut other, .. } =
        extension;
    let config = match (other.remove("config"), other.remove("config-set-by")) {
        (Some(Value::Null), _) => "none (defaults to {})".to_owned(),
        (Some(config), Some(Value::String(by))) => format!("{config} (set by {by})"),
        (config, _) => config.map_or_else(|| "-".to_owned(), |config| config.to_string()),
    };
    let reads = match other.remove("reads") {
        Some(Value::Array(reads)) => reads.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        _ => String::new(),
    };
    let mut table = Table::default();
    table.pairs([
        ("class", class.to_owned()),
        ("kind", kinds.join(", ")),
        ("form", form),
        ("version", version),
        ("state", state),
        ("since", output::format_time(since)),
        ("source", source),
        ("configuration", config),
        ("reads", or_dash(&reads)),
        ("crc32", or_dash(&crc32)),
        ("sha256", or_dash(&sha256)),
        ("last error", last_error_text.unwrap_or_else(|| "-".into())),
    ]);
    for (name, value) in &other {
        add_rows(label(name), value, &mut table);
    }
    table.print();
    Ok(())
}

async fn logs(global: &GlobalOptions, class: &str, follow: bool, n: u64) -> anyhow::Result<()> {
    let n = usize::try_from(n).unwrap_or(usize::MAX);
    let mut lines = global.admin()?.extension_logs(class, n, follow).await?;
    while let Some(line) = lines.next().await? {
        if global.output == Format::Json {
            output::json_line(&line)?;
            continue;
        }
        let model::LogLine { at, level, version, about, text, .. } = line;
        let level = level.to_uppercase();
        let context = about.map(|context| format!("[{context}] ")).unwrap_or_default();
        output::line(&format!("{} {level:5} {version} {context}{text}", output::format_time(at)));
    }
    Ok(())
}

/// Returns the standard term for a JSON field.
fn label(field: &str) -> &str {
    match field {
        "kept" => "previous",
        "versions-kept" => "previous versions",
        "taken-back" => "rolled back",
        "judged" => "evaluated",
        "broke" => "failed",
        "broken-calls" => "failed calls",
        "last-broke" => "last failure",
        "passed-alone" => "passed on retry",
        "calls-away" => "hung calls",
        "answered" => "listings",
        field => field,
    }
}

/// Adds a row for a scalar, or one for each nested value. For example, `counts` becomes "counts calls",
/// "counts accepted" and so on.
fn add_rows(name: &str, value: &Value, table: &mut Table) {
    let name = name.replace('-', " ");
    let explained = |value: String| match explanation(&name) {
        Some(note) => format!("{value} ({note})"),
        None => value,
    };
    match value {
        Value::Object(values) => {
            values.iter().for_each(|(key, value)| add_rows(&format!("{name} {}", label(key)), value, table));
        }
        Value::Array(values) => {
            // Array elements are numbered from 1.
            (1_usize..).zip(values).for_each(|(n, value)| add_rows(&format!("{name} {n}"), value, table));
        }
        Value::String(text) => table.row([name.clone(), explained(text.clone())]),
        Value::Number(millis) if [" since", " until", " at"].iter().any(|key| name.ends_with(key)) => {
            table.row([name, millis.as_u64().map_or_else(|| "-".into(), output::format_time)]);
        }
        Value::Null => table.row([name, "-".into()]),
        other => table.row([name.clone(), explained(other.to_string())]),
    }
}

/// Returns an explanation for a row whose name is not self-explanatory.
fn explanation(name: &str) -> Option<&'static str> {
    Some(match name {
        "code" => "the code that is running",
        "contract" => "plugin API it was built against",
        "size" => "bytes",
        "deadline micros" => "per message",
        "memory limit" => "bytes per instance, components only",
        "previous versions" => "available for rollback",
        "counts calls" => "since the server started, like all counts",
        "counts messages" => "evaluated",
        "counts failed" => "messages that failed when evaluated individually",
        "counts passed on retry" => "failed batches whose messages all passed when retried individually",
        "counts late calls" => "exceeded the deadline and could not be interrupted",
        "counts hung calls" => "each blocks a thread",
        "counts instances" => "live instances, one per configuration and filter worker thread",
        "counts memory" => "bytes used by all instances, components only",
        "counts compile micros" => "time to compile or load from the cache",
        "counts micros" => "total time of all calls",
        "counts p50 micros" => "median batch duration",
        "counts p99 micros" => "99th percentile of batch duration",
        _ => return None,
    })
}

async fn register(
    global: &GlobalOptions,
    class: &str,
    Component { bytes, signature }: Component,
    config: Option<&Value>,
    force: bool,
) -> anyhow::Result<()> {
    let registered = global
        .admin()?
        .register_with_signature(class, bytes.into(), signature.as_deref(), config, force)
        .await?;
    if global.output == Format::Json {
        return output::json(&registered);
    }
    let status = match (registered.unchanged, registered.replaced) {
        (true, _) if registered.configured => "was already active; its configuration was updated",
        (true, _) => "was already active; nothing changed",
        (false, true) => "is now active and replaces the previous version",
        (false, false) => "is now active",
    };
    output::line(&format!("{class} {status} (sha256 {})", registered.sha256));
    Ok(())
}

async fn roll_back(global: &GlobalOptions, class: &str, force: bool) -> anyhow::Result<()> {
    let rolled_back = global.admin()?.roll_back_extension(class, force).await?;
    if global.output == Format::Json {
        return output::json(&rolled_back);
    }
    let model::RolledBack { version, sha256, from_version, from_sha256, configuration_too, .. } = rolled_back;
    let config_note = if configuration_too { " and its previous configuration" } else { "" };
    output::line(&format!("rolled back {class} to version {version}{config_note} (sha256 {sha256})"));
    output::line(&format!(
        "version {from_version} can be activated again only with --force (sha256 {from_sha256})"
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
        ("version", inspection.version.clone()),
        ("contract", inspection.contract.clone()),
        ("crc32", inspection.crc32.clone()),
        ("sha256", inspection.sha256.clone()),
        ("size", output::pluralize(inspection.size, "byte", "bytes")),
        ("reads", reads),
        ("configuration", inspection.schema.to_string()),
    ]);
    table.print();
}
