//! `weir extension`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::Subcommand;
use serde_json::Value;
use weir_client::admin::model;
use weir_extension::Inspection;
use weir_text::json::from_slice;

use super::candidate::Replay;
use super::output::{self, Table};
use super::{Format, Global, arguments, artifact, candidate, on_runtime};

#[derive(Debug, Subcommand)]
pub(super) enum Extension {
    /// List every extension: class, form, version, checksum, state; classes that are missing; files that were
    /// refused.
    #[command(after_help = "Example:\n  weir extension list -o json")]
    List,
    /// Show everything that is known of one extension.
    #[command(after_help = "Example:\n  weir extension show demo.LateFlights")]
    Show {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// What this RocketMQ group registered for itself.
        #[arg(long, value_name = "TOPIC@GROUP")]
        scope: Option<String>,
    },
    /// Show what an extension has logged: time, level, version, topic and subscription, text. Only the last
    /// lines are kept.
    #[command(
        after_help = "Examples:\n  weir extension logs demo.LateFlights -n 20\n  weir extension logs demo.LateFlights -f -o json"
    )]
    Logs {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Go on with the lines that it logs from now on.
        #[arg(short, long)]
        follow: bool,
        /// How many of the last lines to show first; at most a thousand are kept.
        #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = arguments::number, allow_negative_numbers = true)]
        lines: u64,
    },
    /// Register a component with the running weir, in place of the version it has.
    #[command(
        after_help = "Example:\n  weir extension register plugins/late-flights.wasm --config '{\"minutes\": 30}'"
    )]
    Register {
        /// The component; a pipe too, as in /dev/stdin. Native libraries are taken from the plug-in folder only.
        file: PathBuf,
        /// The class that it is registered as; by default the one that it declares.
        #[arg(long, value_parser = arguments::class)]
        class: Option<String>,
        /// Its configuration: JSON, or a file that holds it. Both come into force, or neither does.
        #[arg(long, value_name = "FILE|JSON")]
        config: Option<String>,
        /// Without a trial, and even if these very bytes were taken back, or refuse the configuration of a binding: its messages wait then.
        #[arg(long)]
        force: bool,
        /// As a candidate: it judges beside the version in force, and changes nothing.
        #[arg(long, conflicts_with = "force")]
        shadow: bool,
    },
    /// Show how the candidate of a class compares with the version in force: agreements, differences, cost.
    #[command(after_help = "Example:\n  weir extension diff demo.LateFlights -o json")]
    Diff {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
    },
    /// Bring the candidate of a class into force, with the configuration that came with it.
    #[command(after_help = "Example:\n  weir extension promote demo.LateFlights")]
    Promote {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Even if these very bytes were taken back, or refuse the configuration of a binding; and without a trial.
        #[arg(long)]
        force: bool,
    },
    /// Judge stored messages by the candidate of a class and the version in force: nothing is delivered.
    Replay(Replay),
    /// Go back to the version before. The one in force is not taken again, unless it is forced.
    #[command(after_help = "Example:\n  weir extension rollback demo.LateFlights")]
    Rollback {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Even if the version before does not take a configuration that a binding brings: its messages wait then, or
        /// are delivered, as the binding says.
        #[arg(long)]
        force: bool,
    },
    /// Configure a registered extension: checked against the schema that it declares, in force at once.
    #[command(
        after_help = "Examples:\n  weir extension configure demo.LateFlights '{\"minutes\": 30}'\n  weir extension configure weir.Tag --clear"
    )]
    Configure {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// The configuration: JSON, or a file that holds it.
        #[arg(value_name = "FILE|JSON", required_unless_present = "clear")]
        config: Option<String>,
        /// Take the configuration back that was set: it has none then.
        #[arg(long, conflicts_with = "config")]
        clear: bool,
    },
    /// Say what an artifact is, without registering it. Loads it here: only inspect what you trust.
    #[command(after_help = "Example:\n  weir extension inspect plugins/late-flights.wasm")]
    Inspect {
        /// The artifact: a component or a native library.
        file: PathBuf,
    },
    /// Remove an extension from the running weir.
    #[command(after_help = "Example:\n  weir extension remove demo.LateFlights --force")]
    Remove {
        /// The class name.
        #[arg(value_parser = arguments::class)]
        class: String,
        /// Even if it is in use: what waits for its verdicts or its listings waits then, unless bindings say
        /// --on-failure deliver.
        #[arg(long)]
        force: bool,
        /// Only its candidate: what is in force stays.
        #[arg(long, conflicts_with = "force")]
        shadow: bool,
        /// What this RocketMQ group registered for itself. Its consumers send it again as long as they live.
        #[arg(long, value_name = "TOPIC@GROUP", conflicts_with_all = ["force", "shadow"])]
        scope: Option<String>,
    },
}

impl Extension {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Self::Inspect { file } => print_inspection(&artifact::inspect(&file)?, global.output),
            Self::List => on_runtime(list(global)),
            Self::Show { class, scope } => on_runtime(show(global, &class, scope.as_deref())),
            Self::Logs { class, follow, lines } => on_runtime(logs(global, &class, follow, lines)),
            Self::Diff { class } => on_runtime(candidate::diff(global, &class)),
            Self::Promote { class, force } => on_runtime(candidate::promote(global, &class, force)),
            Self::Replay(replay) => on_runtime(replay.run(global)),
            Self::Register { file, class, config, force, shadow } => {
                let bytes = artifact::read(&file)?;
                let config = config.as_deref().map(read_config).transpose()?;
                let class = match class {
                    Some(class) => class,
                    None => artifact::class_of(&bytes, &file)?,
                };
                if shadow {
                    return on_runtime(candidate::register(global, &class, bytes, config.as_ref()));
                }
                on_runtime(register(global, &class, bytes, config.as_ref(), force))
            }
            Self::Rollback { class, force } => on_runtime(roll_back(global, &class, force)),
            Self::Configure { class, config, .. } => {
                let config = config.as_deref().map(read_config).transpose()?;
                on_runtime(async {
                    let admin = global.admin()?;
                    match &config {
                        Some(config) => admin.set_extension_config(&class, config).await?,
                        None => admin.remove_extension_config(&class).await?,
                    }
                    let now =
                        if config.is_some() { "is configured" } else { "has no configuration any more" };
                    done(global.output, &format!("{class} {now}"))
                })
            }
            Self::Remove { class, shadow: true, .. } => on_runtime(async {
                global.admin()?.remove_candidate(&class).await?;
                done(global.output, &format!("the candidate of {class} is removed; what is in force stays"))
            }),
            Self::Remove { class, scope: Some(scope), .. } => on_runtime(async {
                global.admin()?.remove_from_group(&class, &scope).await?;
                done(global.output, &format!("{class} of {scope} is removed"))
            }),
            Self::Remove { class, force, .. } => on_runtime(async {
                global.admin()?.remove_extension(&class, force).await?;
                done(global.output, &format!("{class} is removed"))
            }),
        }
    }
}

/// A configuration in JSON, or a file that holds one.
pub(super) fn read_config(given: &str) -> anyhow::Result<Value> {
    if given.trim_start_matches('\u{feff}').trim_start().starts_with(['{', '[', '"']) {
        return from_slice(given.as_bytes()).context("the configuration is not JSON");
    }
    match weir_text::read(Path::new(given)) {
        Ok(text) => from_slice(text.as_bytes()).with_context(|| format!("{given} is not JSON")),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Err(anyhow!("{given} cannot be read: {error}"))
        }
        // `5`, `true`: an extension may take anything.
        Err(error) => from_slice(given.as_bytes()).map_err(|_no_json| {
            anyhow!(
                "{given:?} is neither JSON, as in '{{\"minutes\": 30}}', nor a file that can be read: {error}"
            )
        }),
    }
}

async fn list(global: &Global) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let extensions = admin.extensions().await?;
    let refused = admin.refused_files().await?;
    let missing = admin.missing_classes().await?;
    if global.output == Format::Json {
        let all = serde_json::json!({ "extensions": extensions, "refused": refused, "missing": missing });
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
            "{class} waits for a configuration: weir extension configure {class} '{{…}}', \
             or bindings bring one each"
        ));
    }
    for extension in &extensions {
        if let Some(text) = candidate::in_a_list(extension) {
            output::paragraph(&text);
        }
    }
    for extension in &extensions {
        // Of a file that is not in force it is told below.
        let of_file = |file: &model::RefusedFile| {
            extension.last_error.as_ref() == Some(&format!("{}: {}", file.path, file.reason))
        };
        if let Some(refusal) = last_refusal(extension).filter(|_| !refused.iter().any(of_file)) {
            output::paragraph(&format!("{}: last refusal: {refusal}", extension.class));
        }
    }
    for model::MissingClass { class, reason, .. } in &missing {
        output::paragraph(&format!("not registered: {class}: {reason}"));
    }
    for model::RefusedFile { path, reason, since, .. } in &refused {
        output::paragraph(&format!("not in force: {path} (since {}): {reason}", output::moment(*since)));
    }
    Ok(())
}

/// What was refused last, and when.
fn last_refusal(extension: &model::Extension) -> Option<String> {
    let error = extension.last_error.as_ref()?;
    Some(match extension.last_error_at {
        Some(at) => format!("{}: {error}", output::moment(at)),
        None => error.clone(),
    })
}

async fn show(global: &Global, class: &str, scope: Option<&str>) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let extension = match scope {
        Some(scope) => admin.extension_of_group(class, scope).await?,
        None => admin.extension(class).await?,
    };
    if global.output == Format::Json {
        return output::json(&extension);
    }
    let last_refusal = last_refusal(&extension);
    let model::Extension { kinds, form, version, state, since, source, crc32, sha256, mut other, .. } =
        extension;
    let config = match (other.remove("config"), other.remove("config-set-by")) {
        (Some(Value::Null), _) => "none: it is given {}".to_owned(),
        (Some(config), Some(Value::String(by))) => format!("{config} (set by {by})"),
        (config, _) => config.map_or_else(|| "-".to_owned(), |config| config.to_string()),
    };
    let reads = match other.remove("reads") {
        Some(Value::Array(reads)) => reads.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        _ => String::new(),
    };
    let mut table = Table::of_facts();
    table.row(["class".to_owned(), class.to_owned()]);
    for (name, value) in [
        ("kind", kinds.join(", ")),
        ("form", form),
        ("version", version),
        ("state", state),
        ("since", output::moment(since)),
        ("source", source),
        ("configuration", config),
        ("reads", or_dash(&reads)),
        ("crc32", or_dash(&crc32)),
        ("sha256", or_dash(&sha256)),
        ("last refusal", last_refusal.unwrap_or_else(|| "-".into())),
    ] {
        table.row([name.to_owned(), value]);
    }
    for (name, value) in &other {
        rows_of(name, value, &mut table);
    }
    table.print();
    Ok(())
}

async fn logs(global: &Global, class: &str, follow: bool, n: u64) -> anyhow::Result<()> {
    let n = usize::try_from(n).unwrap_or(usize::MAX);
    let mut lines = global.admin()?.extension_logs(class, n, follow).await?;
    while let Some(line) = lines.next().await? {
        if global.output == Format::Json {
            output::json_line(&line)?;
            continue;
        }
        let model::LogLine { at, level, version, about, text, .. } = line;
        let level = level.to_uppercase();
        let about = about.map(|about| format!("[{about}] ")).unwrap_or_default();
        output::line(&format!("{} {level:5} {version} {about}{text}", output::moment(at)));
    }
    Ok(())
}

/// A row for a value, or for each that it holds: `counts` as "counts calls", "counts accepted", …
fn rows_of(name: &str, value: &Value, table: &mut Table) {
    let name = name.replace('-', " ");
    let explained = |value: String| match explanation(&name) {
        Some(what) => format!("{value} ({what})"),
        None => value,
    };
    match value {
        Value::Object(values) => {
            values.iter().for_each(|(of, value)| rows_of(&format!("{name} {of}"), value, table));
        }
        Value::Array(values) => {
            // Told by its number, from 1 on.
            values
                .iter()
                .zip(1..)
                .for_each(|(value, n): (_, usize)| rows_of(&format!("{name} {n}"), value, table));
        }
        Value::String(text) => table.row([name.clone(), explained(text.clone())]),
        Value::Number(millis) if [" since", " until", " at"].iter().any(|of| name.ends_with(of)) => {
            table.row([name, millis.as_u64().map_or_else(|| "-".into(), output::moment)]);
        }
        Value::Null => table.row([name, "-".into()]),
        other => table.row([name.clone(), explained(other.to_string())]),
    }
}

/// What a row says whose name does not.
fn explanation(name: &str) -> Option<&'static str> {
    Some(match name {
        "code" => "what runs of it",
        "contract" => "what it was built against",
        "size" => "bytes",
        "deadline micros" => "for one message",
        "memory limit" => "bytes of one instance, if it is a component",
        "versions kept" => "to go back to",
        "counts calls" => "since weir started, as all that is counted",
        "counts messages" => "judged",
        "counts broke" => "messages that it broke on, judged alone",
        "counts passed alone" => "batches that broke it, and none of their messages did",
        "counts answered" => "listings",
        "counts last broke" => "the last time that it broke",
        "counts late calls" => "longer than its deadline, and nothing could cut them",
        "counts calls away" => "have not come back, and each holds a thread",
        "counts instances" => "alive: one for each configuration and judging thread",
        "counts memory" => "bytes that its instances have, if it is a component",
        "counts compile micros" => "until its code was there, compiled or found",
        "counts micros" => "all its calls took together",
        "counts p50 micros" => "half of its batches took no longer",
        "counts p99 micros" => "99 of 100 batches took no longer",
        _ => return None,
    })
}

async fn register(
    global: &Global,
    class: &str,
    bytes: Vec<u8>,
    config: Option<&Value>,
    force: bool,
) -> anyhow::Result<()> {
    let registered = global.admin()?.register(class, bytes.into(), config, force).await?;
    if global.output == Format::Json {
        return output::json(&registered);
    }
    let what = match (registered.unchanged, registered.replaced) {
        (true, _) if registered.configured => "was in force already, and is configured now",
        (true, _) => "was in force already: nothing has changed",
        (false, true) => "is in force, in place of the version before",
        (false, false) => "is in force",
    };
    output::line(&format!("{class} {what} (sha256 {})", registered.sha256));
    Ok(())
}

async fn roll_back(global: &Global, class: &str, force: bool) -> anyhow::Result<()> {
    let rolled_back = global.admin()?.roll_back_extension(class, force).await?;
    if global.output == Format::Json {
        return output::json(&rolled_back);
    }
    let model::RolledBack { version, sha256, from_version, from_sha256, configuration_too, .. } = rolled_back;
    let with = if configuration_too { ", with the configuration that it had" } else { "" };
    output::line(&format!("{class} is back to version {version}{with} (sha256 {sha256})"));
    output::line(&format!(
        "version {from_version} is not taken again unless it is forced (sha256 {from_sha256})"
    ));
    Ok(())
}

fn print_inspection(inspection: &Inspection, format: Format) -> anyhow::Result<()> {
    if format == Format::Json {
        return output::json(inspection);
    }
    let mut table = Table::of_facts();
    table.row(["class".to_owned(), inspection.class.to_string()]);
    let kinds: Vec<&str> = inspection.kinds.iter().map(|kind| kind.as_str()).collect();
    let reads = match (&inspection.reads, &inspection.reads_note) {
        (Some(reads), _) => or_dash(&reads.join(", ")),
        (None, note) => {
            format!("what its configuration says; without one: {}", note.as_deref().unwrap_or("nothing"))
        }
    };
    for (name, value) in [
        ("kind", kinds.join(", ")),
        ("form", inspection.form.as_str().to_owned()),
        ("version", inspection.version.clone()),
        ("contract", inspection.contract.clone()),
        ("crc32", inspection.crc32.clone()),
        ("sha256", inspection.sha256.clone()),
        ("size", output::counted(inspection.size, "byte", "bytes")),
        ("reads", reads),
        ("configuration", inspection.schema.to_string()),
    ] {
        table.row([name.to_owned(), value]);
    }
    table.print();
    Ok(())
}

/// Says that something is done; nothing needs saying to a program.
pub(super) fn done(format: Format, text: &str) -> anyhow::Result<()> {
    if format == Format::Table {
        output::line(text);
    }
    Ok(())
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".into() } else { text.to_owned() }
}
