//! The options with which an extension runs. `weir try` takes them as arguments, and `weir build` from `[samples]` in a
//! project's manifest, where each key is the name of a field.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Args, Command};
use serde_json::{Value, json};
use weir_project::SampleOption;
use weir_runtime::{Grant, Limits};
use weir_units::{ByteSize, duration};

use super::formats::PayloadOptions;
use super::tables::TableFile;

#[derive(Debug, Args)]
pub(super) struct RunOptions {
    /// Subscription name that the filter sees, unless a line sets another. With --topic, it also gets that
    /// subscription's properties [default: try]
    #[arg(short = 's', long)]
    pub(super) subscription: Option<String>,
    /// Configuration: inline JSON or the path of a JSON file.
    #[arg(long, value_name = "FILE|JSON")]
    pub(super) config: Option<String>,
    /// A lookup table, with its key column and its file. May be repeated. With --topic, other tables come from the server.
    #[arg(long = "table", value_name = "NAME:KEY=FILE")]
    pub(super) tables: Vec<TableFile>,
    /// Time limit for each message or listing. By default, as on a server.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    deadline: Option<Duration>,
    /// Memory limit of a component. By default, as on a server.
    #[arg(long, value_name = "SIZE")]
    memory: Option<ByteSize>,
    /// Give a component a capability. The only one is clock, a timer that is more precise than milliseconds.
    #[arg(long = "grant", value_name = "NAME", value_parser = |name: &str| serde_json::from_value::<Grant>(json!(name)))]
    grants: Vec<Grant>,
    /// Optimize a component of 1 MiB or more too. That takes longer, and shows the cost that it has on a server.
    #[arg(long)]
    pub(super) optimize: bool,
    /// File with the secret key with which weir.Redact hashes fields.
    #[arg(long, value_name = "FILE")]
    pub(super) hash_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) payloads: PayloadOptions,
}

impl RunOptions {
    pub(super) fn limits(&self) -> Limits {
        let defaults = Limits::default();
        Limits {
            deadline: self.deadline.unwrap_or(defaults.deadline),
            memory: self.memory.map_or(defaults.memory, ByteSize::bytes),
            grants: self.grants.iter().copied().collect(),
            ..defaults
        }
    }
}

/// Where the user sets the options.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Arguments,
    Manifest,
}

impl Source {
    /// Returns the words that follow a verb and tell the user to set an option: one of these two forms.
    pub(super) fn phrase(self, argument: &str, key: &str) -> String {
        match self {
            Self::Arguments => format!("with {argument}"),
            Self::Manifest => format!("with `{key}` under [samples] in the project's weir.toml"),
        }
    }
}

/// Converts `[samples]` to arguments of `weir try`.
///
/// # Errors
/// Fails, with the place, if `weir try` would refuse them.
pub(crate) fn sample_arguments(options: &[SampleOption]) -> anyhow::Result<Vec<String>> {
    let mut command = RunOptions::augment_args(Command::new("samples").no_binary_name(true));
    let definitions = Vec::from_iter(command.get_arguments().cloned());
    let key_of = |definition: &Arg| definition.get_id().as_str().replace('_', "-");
    let mut all = Vec::new();
    for SampleOption { key, value, place } in options {
        let Some(definition) = definitions.iter().find(|definition| key_of(definition) == *key) else {
            let keys = Vec::from_iter(definitions.iter().map(key_of));
            bail!("{place}: [samples] has no key {key:?}; expected one of {}", keys.join(", "));
        };
        let context = || format!("{place}: {key} is not valid");
        let arguments = arguments(definition, value).with_context(context)?;
        // Another key may supply what this one requires.
        if let Err(error) = command.try_get_matches_from_mut(&arguments)
            && error.kind() != ErrorKind::MissingRequiredArgument
        {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            return Err(anyhow!(cause.unwrap_or_else(|| error.kind().to_string())).context(context()));
        }
        all.extend(arguments);
    }
    if let Err(error) = command.try_get_matches_from_mut(&all) {
        let missing =
            error.get(clap::error::ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
        let key = missing.trim_start_matches('-').split(' ').next().unwrap_or_default();
        bail!("{}: [samples] also needs the key {key}", options.first().map_or("", |option| &option.place));
    }
    all.push("--from-manifest".to_owned());
    Ok(all)
}

fn arguments(definition: &Arg, value: &Value) -> anyhow::Result<Vec<String>> {
    let flag = format!("--{}", definition.get_long().expect("every option has a long name"));
    Ok(match (definition.get_action(), value) {
        (ArgAction::SetTrue, Value::Bool(is_set)) => Vec::from_iter(is_set.then_some(flag)),
        (ArgAction::SetTrue, _) => bail!("expected true or false"),
        (ArgAction::Append, _) => {
            let items = value.as_array().and_then(|items| items.iter().map(Value::as_str).collect());
            let items: Vec<&str> = items.context("expected a list of strings")?;
            items.into_iter().map(|item| format!("{flag}={item}")).collect()
        }
        (_, Value::String(text)) => vec![format!("{flag}={text}")],
        (_, Value::Object(_)) if definition.get_id() == "config" => vec![format!("{flag}={value}")],
        _ => bail!("expected a string"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(samples: &str) -> Result<String, String> {
        let samples: serde_json::Map<String, Value> = toml::from_str(samples).unwrap();
        let option = |(key, value)| SampleOption { key, value, place: "weir.toml:7".to_owned() };
        let arguments = sample_arguments(&Vec::from_iter(samples.into_iter().map(option)));
        arguments.map(|arguments| arguments.join(" ")).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn keys_become_arguments() {
        for (samples, arguments) in [
            ("config = { above = 7 }", r#"--config={"above":7} "#),
            ("config = 'config.json'", "--config=config.json "),
            ("tables = ['a:id=a b.csv', 'b:k=b.csv']", "--table=a:id=a b.csv --table=b:k=b.csv "),
            (
                "deadline = '1s'\ngrants = ['clock']\nmemory = '1MiB'",
                "--deadline=1s --grant=clock --memory=1MiB ",
            ),
            ("descriptor-set = 'd'\nmessage-type = 'a.B'", "--descriptor-set=d --message-type=a.B "),
            ("byte-order = 'big'\nhash-key-file = 'k'", "--byte-order=big --hash-key-file=k "),
            ("optimize = true\nsubscription = '-s'", "--optimize --subscription=-s "),
            ("grants = []\noptimize = false", ""),
        ] {
            assert_eq!(convert(samples), Ok(format!("{arguments}--from-manifest")));
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_place() {
        for (samples, cause) in [
            ("table = []", r#"[samples] has no key "table"; expected one of subscription, config, tables,"#),
            ("topic = 't'", r#"[samples] has no key "topic""#),
            ("tables = 'a:id=a.csv'", "tables is not valid: expected a list of strings"),
            ("tables = ['a.csv']", "tables is not valid: expected NAME:KEY=FILE"),
            ("grants = ['files']", "grants is not valid: unknown variant `files`"),
            ("deadline = 5", "deadline is not valid: expected a string"),
            ("optimize = 'yes'", "optimize is not valid: expected true or false"),
            ("descriptor-set = 'd'", "[samples] also needs the key message-type"),
        ] {
            let error = convert(samples).unwrap_err();
            assert!(error.starts_with(&format!("weir.toml:7: {cause}")), "{error}");
        }
    }
}
