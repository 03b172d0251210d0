//! Shell completion. The script of `weir completions` calls weir for each word, which asks the server for classes, topics
//! and tables.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _, ValueHint};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell};
use weir_client::Admin;
use weir_client::admin::routes::{ListExtensions, ListTables};
use weir_types::TopicName;

use super::global_options::GlobalOptions;
use super::{Cli, on_runtime};

/// The variable that the script sets. With the prefix `WEIR_`, it would count as a setting.
const VARIABLE: &str = "_WEIR_COMPLETE";

/// Time for which a key press may wait for the server.
const TIMEOUT: Duration = Duration::from_secs(2);

/// zsh loads a package's script on the first key press, which then has to complete too.
const ZSH_AUTOLOAD: &str = "[[ $funcstack[1] != _weir ]] || $_comps[weir] \"$@\"\n";

/// What the server can name.
#[derive(Clone, Copy)]
enum Names {
    Classes,
    Tables,
    Topics,
}

pub(super) fn script(shell: Shell) -> anyhow::Result<String> {
    let shells = Shells::builtins();
    let completer =
        shells.completer(&shell.to_string()).with_context(|| format!("{shell} is not supported"))?;
    let mut script = Vec::new();
    completer.write_registration(VARIABLE, "weir", "weir", "weir", &mut script)?;
    Ok(String::from_utf8(script)? + if shell == Shell::Zsh { ZSH_AUTOLOAD } else { "" })
}

/// Prints the completions and exits, if the script has started this process.
pub(super) fn answer_if_requested() {
    CompleteEnv::with_factory(|| with_completers(Cli::command())).var(VARIABLE).complete();
}

fn with_completers(command: Command) -> Command {
    // RocketMQ has other topics than Pulsar.
    if command.get_name() == "rocketmq" {
        return command;
    }
    command.mut_args(with_completer).mut_subcommands(with_completers)
}

/// The name of an argument's value says what it takes.
fn with_completer(argument: Arg) -> Arg {
    let names = match argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str()) {
        "CLASS" => Names::Classes,
        "TABLE" => Names::Tables,
        "TOPIC" => Names::Topics,
        "FILE|JSON" => return argument.value_hint(ValueHint::FilePath),
        _ => return argument,
    };
    argument.add(ArgValueCompleter::new(move |start: &OsStr| {
        let start = start.to_string_lossy();
        let fetch = async { tokio::time::timeout(TIMEOUT, names.fetch(&admin()?, &start)).await? };
        // An error would garble the line that the user is typing.
        let found = on_runtime(fetch).unwrap_or_default();
        found
            .into_iter()
            .filter(|name| name.starts_with(&*start) && is_plain(name))
            .map(CompletionCandidate::new)
            .collect()
    }))
}

impl Names {
    async fn fetch(self, admin: &Admin, start: &str) -> anyhow::Result<BTreeSet<String>> {
        Ok(match self {
            Self::Classes => admin.call(ListExtensions {}).await?.into_iter().map(|it| it.class).collect(),
            Self::Tables => admin.call(ListTables {}).await?.tables.into_iter().map(|it| it.name).collect(),
            Self::Topics => {
                // The names keep the form in which the user has typed their namespace.
                let prefix = &start[..start.rfind('/').map_or(0, |slash| slash + 1)];
                let sibling = TopicName::new(&format!("{prefix}x"))?;
                let topics = crate::topic::all_topics(admin, sibling.namespace().as_str()).await?;
                let topics = topics.iter().filter_map(|name| TopicName::new(name).ok());
                let topics = topics.filter(|topic| topic.domain() == sibling.domain());
                topics.map(|topic| format!("{prefix}{}", topic.base().local())).collect()
            }
        })
    }
}

/// Returns whether a shell takes a name literally. Clients choose the names of topics, and bash inserts them unquoted.
fn is_plain(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || "._-/:@=".contains(c)) && !name.starts_with(['-', '='])
}

/// Returns the client of the server that the unfinished command would call.
fn admin() -> anyhow::Result<Admin> {
    let arguments = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let words = rejoined(arguments.skip_while(|word| word != "--").skip(1));
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(words)?;
    GlobalOptions::from_arg_matches(&matches)?.admin_showing_progress(false)
}

/// bash splits `--url=http://a:1` at each `=` and `:`.
fn rejoined(words: impl Iterator<Item = String>) -> Vec<String> {
    let (mut joined, mut follows_separator) = (Vec::<String>::new(), false);
    for word in words {
        let is_separator = matches!(word.as_str(), "=" | ":");
        match joined.last_mut() {
            Some(last) if is_separator || follows_separator => last.push_str(&word),
            _ => joined.push(word),
        }
        follows_separator = is_separator;
    }
    joined
}
