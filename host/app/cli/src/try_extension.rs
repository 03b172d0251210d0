//! `weir try`: runs an extension on sample input, in this process, in the same host as the server's.
//!
//! For a filter, `sample` reads the messages, `formats` says how to decode them, `evaluate` calls it and `filter`
//! prints the results. `transform` adds what a transform makes of them. `lister` does all that for a lister. `tables` loads
//! the lookup tables, and `subscription` a subscription's properties. `report` has the output that both kinds share, and
//! `advice` their warnings about limits. `options` has what `weir build` can set too.

mod advice;
mod evaluate;
mod filter;
mod formats;
mod lister;
mod options;
mod report;
mod required;
mod sample;
mod subscription;
mod tables;
mod transform;

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{ArgGroup, Args};
use indicatif::ProgressBar;
use serde_json::{Value, json};
use stdio_override::StdoutOverride;
use tempfile::TempDir;
use weir_filter::HashKey;
use weir_host::Host;
use weir_host::unstable::{Opening, Parts, Settings};
use weir_model::ErrorCode;
use weir_registry::{ConfiguredExtension, ExtensionInfo, Registry};
use weir_runtime::{Limits, LogCapture};
use weir_types::{ClassName, Kind};

pub(super) use self::options::sample_arguments;
use self::options::{RunOptions, Source};
use super::config_argument::read_config;
use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::{arguments, artifact, output};

/// The name that a filter sees without `--subscription`.
const DEFAULT_SUBSCRIPTION: &str = "try";

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("source").required(true).args(["input", "topic"]),
    after_help = "Examples:\n  echo '{\"properties\": {\"delay\": \"90\"}, \"expect\": \"accept\"}' | weir try \
         plugins/late-flights.wasm --input -\n  weir try --cel 'payload.priority > 7' --topic orders\n\nFor a filter or transform, each input line is a message: {\"payload\": …, \"properties\": {…}, \"expect\": \
         \"accept\"}.\nFor a lister, it is a topic, {\"topic\": \"a\", \"properties\": {…}}, or a request,\n{\"list\": \
         {\"properties\": {…}}, \"expect\": [\"a\"]}. The command fails if an expectation is not met."
)]
pub(super) struct Try {
    /// File of a component or native library, or name of a built-in class. A native library runs with your permissions.
    #[arg(value_name = "ARTIFACT|CLASS", required_unless_present = "cel")]
    artifact: Option<PathBuf>,
    /// Try this CEL expression instead of an extension.
    #[arg(long, value_name = "EXPRESSION", conflicts_with_all = ["artifact", "config"])]
    cel: Option<String>,
    /// File with one JSON object on each line, or - for standard input.
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Evaluate the most recent stored messages of this topic, read from a running weir.
    #[arg(long, value_parser = arguments::full_topic)]
    topic: Option<String>,
    /// Number of messages to take from --topic.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, conflicts_with = "input", value_parser = arguments::number)]
    last: u64,
    #[command(flatten)]
    options: RunOptions,
    /// Set by `weir build`, whose user can set the options only in the project's manifest.
    #[arg(long, hide = true)]
    from_manifest: bool,
}

/// The extension to try, in a temporary host.
struct LocalExtension {
    host: Host,
    class: ClassName,
    config: Value,
    limits: Limits,
    source: Source,
    log: &'static LogCapture,
    /// Declared last, so that the registry stops compiling before its directory is removed.
    _directory: TempDir,
}

/// A line of the input that is not blank.
struct InputLine {
    number: u64,
    text: String,
}

impl Try {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let config = match (&self.cel, &self.options.config) {
            (Some(expression), _) => json!({ "expression": expression }),
            (None, Some(config)) => read_config(config)?,
            (None, None) => json!({}),
        };
        let settings = self.options.payloads.settings()?;
        let name = self.options.subscription.as_deref().unwrap_or(DEFAULT_SUBSCRIPTION);
        let Some(input) = &self.input else {
            let topic = self.topic.as_deref().expect("clap requires --input or --topic");
            let admin = global.admin()?;
            let mut samples = sample::fetch(&admin, topic, self.last, name, settings).await?;
            let extension = self.load(config)?;
            let Some(kind) = extension.message_kind() else {
                bail!(
                    "{} is a lister, which reads no messages; give it topics with --input",
                    extension.class
                );
            };
            extension.fetch_tables(&admin).await?;
            let configured = extension.without_tables(kind)?;
            let chosen = self.options.subscription.as_deref();
            let notes = subscription::add_properties(&admin, chosen, configured.reads(), &mut samples).await;
            let result = filter::run(&extension, samples, global.output).await;
            notes.iter().for_each(|note| output::note(note));
            if kind == Kind::Filter {
                required::note_earlier_steps(&admin, topic).await?;
            }
            return result;
        };
        let lines = read_lines(input)?;
        let extension = self.load(config)?;
        if extension.implements(Kind::Lister)
            && (extension.message_kind().is_none() || lister::has_request(&lines))
        {
            return lister::run(&extension, &lines, global.output).await;
        }
        filter::run(&extension, sample::parse(&lines, name, settings.as_ref())?, global.output).await
    }

    fn load(&self, config: Value) -> anyhow::Result<LocalExtension> {
        let limits = self.options.limits();
        let directory = TempDir::new().context("cannot create a temporary directory")?;
        let artifact = self.artifact.as_deref().unwrap_or(Path::new("weir.Cel"));
        let options = artifact::local_options(directory.path(), limits, artifact, self.options.optimize);
        let key = self
            .options
            .hash_key_file
            .as_deref()
            .map(|file| read_hash_key(file).with_context(|| file.display().to_string()));
        let host = Opening::start(Settings { hash_key: key.transpose()?, ..Settings::new(options) })
            .map(|opening| opening.without_plugins().finish())
            .with_context(|| format!("cannot use {}", directory.path().display()))?;
        self.options.tables.iter().try_for_each(|table| table.load(Parts::of(&host)))?;
        let log = LogCapture::start();
        let class = activate(&Parts::of(&host).registry, artifact, &config);
        report::print_startup_log(log);
        let source = if self.from_manifest { Source::Manifest } else { Source::Arguments };
        Ok(LocalExtension { class: class?, host, config, limits, source, log, _directory: directory })
    }
}

impl LocalExtension {
    fn parts(&self) -> &Parts {
        Parts::of(&self.host)
    }

    fn info(&self) -> ExtensionInfo {
        self.parts().registry.info(&self.class).expect("the class was activated and is never removed")
    }

    fn implements(&self, kind: Kind) -> bool {
        self.info().summary.kinds.iter().any(|name| name == kind.as_str())
    }

    /// Returns the kind under which the extension reads messages, if it does.
    fn message_kind(&self) -> Option<Kind> {
        [Kind::Filter, Kind::Transform].into_iter().find(|kind| self.implements(*kind))
    }

    fn without_tables(&self, kind: Kind) -> anyhow::Result<Arc<ConfiguredExtension>> {
        match self.parts().registry.configured(&self.class, kind, Some(&self.config)) {
            Err(error) if self.config == json!({}) => {
                bail!("{error}; pass a configuration {}", self.source.phrase("--config", "config = { … }"))
            }
            result => Ok(result?),
        }
    }
}

/// Returns the built-in class of that name, or loads the file.
fn activate(registry: &Registry, artifact: &Path, config: &Value) -> anyhow::Result<ClassName> {
    let name = artifact.display().to_string();
    let builtins: Vec<ClassName> = registry.list().into_iter().map(|info| info.key.class).collect();
    if let Some(class) = builtins.iter().find(|class| class.as_str() == name) {
        return Ok(class.clone());
    }
    if matches!(artifact.try_exists(), Ok(false)) {
        let names: Vec<&str> = builtins.iter().map(ClassName::as_str).collect();
        bail!(Coded(
            ErrorCode::NotFound,
            format!("{name} is neither a file nor a built-in class ({})", names.join(", "))
        ));
    }
    if artifact.is_dir() {
        bail!("{name} is a directory; expected the file that weir build writes, such as dist/NAME.wasm");
    }
    let _diverted = divert_stdout()?;
    let progress = ProgressBar::new_spinner().with_message("loading");
    progress.enable_steady_tick(Duration::from_millis(100));
    let class = registry.activate_unstored(artifact, config);
    progress.finish_and_clear();
    class.context(name)
}

fn read_hash_key(file: &Path) -> anyhow::Result<HashKey> {
    HashKey::new(&std::fs::read(file)?).map_err(anyhow::Error::msg)
}

/// Sends standard output to standard error until the result is dropped. What a native library prints would
/// otherwise mix with the results.
fn divert_stdout() -> anyhow::Result<StdoutOverride> {
    StdoutOverride::from_io_ref(&io::stderr()).context("cannot redirect standard output")
}

fn read_lines(file: &Path) -> anyhow::Result<Vec<InputLine>> {
    let is_stdin = file == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { file.display().to_string() };
    let context = || format!("cannot read {name}");
    let input: Box<dyn BufRead> = match is_stdin {
        true => Box::new(io::stdin().lock()),
        false => Box::new(BufReader::new(File::open(file).with_context(context)?)),
    };
    let mut lines = Vec::new();
    for (number, text) in (1..).zip(weir_text::Lines::new(input)) {
        let text = text.with_context(context)?;
        if !text.trim().is_empty() {
            lines.push(InputLine { number, text });
        }
    }
    if lines.is_empty() {
        bail!("{name} is empty; expected one JSON object on each line");
    }
    Ok(lines)
}
