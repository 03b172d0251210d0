//! The command line: one file for each family of commands.
//!
//! Everything but `serve` and `config` asks a running weir, through `weir-client`. What is printed is a
//! table for people or, with `-o json`, JSON for programs; errors too, which go to standard error. Exit codes:
//! 0 done, 1 refused or failed, 2 wrong usage.

mod arguments;
mod artifact;
mod candidate;
mod config;
mod consume;
mod extension;
mod filter;
mod logging;
mod message;
mod object;
mod offload;
pub(crate) mod output;
mod pairs;
mod produce;
mod quarantine;
mod rocketmq;
mod serve;
mod topic;
mod trace;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use weir_client::{Admin, Client, ClientOptions};

use crate::config::mistaken_for_the_command_line;

/// A plugin host for message brokers: extensions decide which topics a client may see and which messages
/// a subscription gets.
#[derive(Debug, Parser)]
#[command(
    name = "weir",
    version,
    propagate_version = true,
    arg_required_else_help = true,
    after_help = "Example:\n  weir serve &\n  echo hello | weir produce greetings\n  weir consume greetings -s me -n 1 --from-start"
)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

/// What every command takes.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Options of every command")]
struct Global {
    /// How to print: a table for people, JSON for programs.
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value_t = Format::Table)]
    output: Format,
    /// The admin address of the weir to ask [env: WEIR_URL] [default: http://127.0.0.1:8080]
    #[arg(long, global = true, value_name = "URL")]
    url: Option<String>,
    /// Its Pulsar address [env: WEIR_SERVICE_URL] [default: pulsar://127.0.0.1:6650]
    #[arg(long, global = true, value_name = "URL")]
    service_url: Option<String>,
    /// The token, which changes need where the admin address is not loopback [env: WEIR_TOKEN]
    #[arg(long, global = true, value_name = "TOKEN")]
    token: Option<String>,
}

/// Where a weir is asked that was started without a word about its addresses.
const URL: &str = "http://127.0.0.1:8080";
const SERVICE_URL: &str = "pulsar://127.0.0.1:6650";

/// In which form to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Table,
    /// For programs.
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start weir: broker, listeners, extensions.
    Serve(serve::Serve),
    /// Register, list and remove extensions.
    #[command(subcommand)]
    Extension(extension::Extension),
    /// Bind filters to topics and subscriptions.
    #[command(subcommand)]
    Filter(filter::Filter),
    /// List, create, change and delete topics.
    #[command(subcommand)]
    Topic(topic::Topic),
    /// Look at messages that filters broke on too often; release or drop them.
    #[command(subcommand)]
    Quarantine(quarantine::Quarantine),
    /// Find out why a message was not delivered.
    #[command(subcommand)]
    Message(message::Message),
    /// Look at the topics of RocketMQ clients.
    #[command(subcommand)]
    Rocketmq(rocketmq::Rocketmq),
    /// Publish messages: one for each line of standard input, or of a file.
    Produce(produce::Produce),
    /// Receive messages and print them.
    Consume(consume::Consume),
    /// Inspect offloaded ledgers.
    #[command(subcommand)]
    Object(object::Object),
    /// Check a configuration file, or print the configuration that would be used.
    #[command(subcommand)]
    Config(config::Config),
    /// Print the completions of a shell.
    #[command(after_help = "Example:\n  weir completions bash > /etc/bash_completion.d/weir")]
    Completions {
        /// Which shell.
        shell: clap_complete::Shell,
    },
    /// Compiles a component, or opens a library, within limits; started by weir for itself.
    #[command(hide = true)]
    Child,
}

/// Runs the command that the process was started with.
pub(crate) fn main() -> ExitCode {
    let Cli { global, command } = match Cli::try_parse() {
        Ok(cli) => cli,
        // Wrong usage, with exit code 2; or what was asked for was help, with 0.
        Err(error) if error.use_stderr() && asks_for_json() => return output::wrong_usage(&error),
        Err(error) => output::escape_arguments(error).exit(),
    };
    let asks = !matches!(
        command,
        Command::Serve(_) | Command::Config(_) | Command::Completions { .. } | Command::Child
    );
    let result = match command {
        _ if asks && let Some(reason) = mistaken_variable(&global) => Err(anyhow!(reason)),
        Command::Child => return weir_extension::child_main(),
        Command::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "weir", &mut text);
            output::write(&String::from_utf8_lossy(&text));
            Ok(())
        }
        Command::Serve(serve) => serve.run(),
        Command::Config(config) => config.run(&global),
        Command::Object(object) => object.run(&global),
        Command::Extension(extension) => extension.run(&global),
        Command::Filter(filter) => on_runtime(filter.run(&global)),
        Command::Topic(topic) => on_runtime(topic.run(&global)),
        Command::Quarantine(quarantine) => on_runtime(quarantine.run(&global)),
        Command::Message(message) => on_runtime(message.run(&global)),
        Command::Rocketmq(rocketmq) => on_runtime(rocketmq.run(&global)),
        Command::Produce(produce) => on_runtime(produce.run(&global)),
        Command::Consume(consume) => on_runtime(consume.run(&global)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::error(&error, global.output);
            ExitCode::FAILURE
        }
    }
}

/// Whether the arguments, which could not be read, ask for JSON.
fn asks_for_json() -> bool {
    let arguments: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let pairs = arguments.windows(2).any(|pair| matches!(&*pair[0], "-o" | "--output") && pair[1] == "json");
    pairs || arguments.iter().any(|argument| matches!(&**argument, "-ojson" | "-o=json" | "--output=json"))
}

/// What is wrong with the environment of a command that asks a running weir: asking another one than was meant
/// would be worse than asking none.
fn mistaken_variable(global: &Global) -> Option<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    mistaken_for_the_command_line(names, &global.left_to_the_environment())
}

/// Runs a command that talks to a running weir.
fn on_runtime(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // A thread that still reads standard input does not keep the process.
    runtime.shutdown_background();
    result
}

impl Global {
    /// The variables that stand for the options that were not given.
    fn left_to_the_environment(&self) -> Vec<&'static str> {
        [("WEIR_URL", &self.url), ("WEIR_SERVICE_URL", &self.service_url), ("WEIR_TOKEN", &self.token)]
            .into_iter()
            .filter(|(_, option)| option.is_none())
            .map(|(name, _)| name)
            .collect()
    }

    fn admin(&self) -> anyhow::Result<Admin> {
        let url = given(self.url.as_ref(), "WEIR_URL")?.unwrap_or_else(|| URL.to_owned());
        // `$(cat FILE)` keeps the file's byte order mark and carriage return.
        let trimmed = |token: String| token.trim_start_matches('\u{feff}').trim().to_owned();
        Ok(Admin::new(&url, given(self.token.as_ref(), "WEIR_TOKEN")?.map(trimmed))?)
    }

    async fn client(&self) -> anyhow::Result<Client> {
        let url = given(self.service_url.as_ref(), "WEIR_SERVICE_URL")?;
        let url = url.unwrap_or_else(|| SERVICE_URL.to_owned());
        Ok(Client::connect(&url, ClientOptions::default()).await?)
    }
}

/// What an option says, or else a variable of the environment, if that says anything.
fn given(option: Option<&String>, name: &str) -> anyhow::Result<Option<String>> {
    if let Some(option) = option {
        return Ok(Some(option.clone()));
    }
    let text = |value: OsString| value.into_string().map_err(|_value| anyhow!("{name} is not text in UTF-8"));
    variable(name).map(text).transpose()
}

/// A variable of the environment, if it says anything. Read here and not by the parser of arguments, which
/// would show whatever a variable sets as part of what a command needs.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Whether somebody looks at what goes to standard error, so that progress can be shown.
fn watched() -> bool {
    std::io::stderr().is_terminal()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_says_what_it_does_and_gives_an_example() {
        fn check(command: &clap::Command, path: &str) {
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
            {
                let path = format!("{path} {}", sub.get_name());
                assert!(sub.get_about().is_some(), "{path} does not say what it does");
                if sub.has_subcommands() {
                    check(sub, &path);
                } else {
                    let after = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
                    assert!(after.contains(&path), "{path} gives no example of itself: {after:?}");
                }
            }
        }
        check(&Cli::command(), "weir");
    }

    #[test]
    fn an_option_that_is_given_leaves_its_variable_alone() {
        let left = |arguments: &[&str]| {
            let all = [&["weir", "extension", "list"][..], arguments].concat();
            Cli::try_parse_from(all).unwrap().global.left_to_the_environment()
        };
        assert_eq!(left(&[]), ["WEIR_URL", "WEIR_SERVICE_URL", "WEIR_TOKEN"]);
        assert_eq!(left(&["--url", "http://x:1", "--token", "t"]), ["WEIR_SERVICE_URL"]);
    }

    /// The words of a shell's line, of each command in it: `a | weir b 'c d'; weir e > f &`.
    fn commands(line: &str) -> Vec<Vec<String>> {
        let (mut commands, mut words) = (Vec::new(), vec![String::new()]);
        let mut quote = None;
        for c in line.chars() {
            let word = words.last_mut().unwrap();
            match (quote, c) {
                (Some(open), c) if c == open => quote = None,
                (None, '\'' | '"') => quote = Some(c),
                (None, ' ') => words.push(String::new()),
                (None, '|' | ';' | '&') => commands.push(std::mem::replace(&mut words, vec![String::new()])),
                _ => word.push(c),
            }
        }
        commands.push(words);
        let words =
            |words: Vec<String>| words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>();
        commands.into_iter().map(words).filter(|words| !words.is_empty()).collect()
    }

    /// Whether a file that an example names is there after `make run`, whose samples lie in the drop folder.
    fn is_there(file: &str) -> bool {
        let workspace = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let samples = std::fs::read_to_string(workspace.join("plugins/guests.mk")).unwrap();
        workspace.join(file).exists()
            || samples.split_whitespace().any(|word| word.trim_end_matches(';') == file)
    }

    #[test]
    fn every_example_can_be_run_as_it_stands() {
        fn check(command: &clap::Command, run: &mut Vec<String>) {
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in after.lines().filter(|line| line.starts_with("  ")) {
                for words in commands(line).into_iter().filter(|words| words[0] == "weir") {
                    let end = words.iter().position(|word| word == ">").unwrap_or(words.len());
                    if let Err(error) = Cli::try_parse_from(&words[..end]) {
                        panic!("{line}: {error}");
                    }
                    for word in &words[1..end] {
                        let ending =
                            std::path::Path::new(word).extension().and_then(|ending| ending.to_str());
                        if matches!(ending, Some("toml" | "wasm" | "so" | "json" | "jsonl" | "md" | "txt")) {
                            assert!(is_there(word), "{line}: there is no {word}");
                        }
                    }
                    run.push(words.join(" "));
                }
            }
            command.get_subcommands().for_each(|sub| check(sub, run));
        }
        let mut run = Vec::new();
        check(&Cli::command(), &mut run);
        assert!(run.len() > 20, "{run:?}");
        assert!(!is_there("plugins/nothing.wasm"));
    }
}
