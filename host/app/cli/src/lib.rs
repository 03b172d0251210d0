//! Command-line interface, with one file for each command group.
//!
//! All commands except `serve`, `config` and `token` call a running weir through `weir-client`. Output is a
//! table, or JSON with `-o json`. Errors use the same format and go to standard error. Exit codes: 0 success,
//! 1 rejected or failed, 2 usage error. `diff` exits with 1 for differences, and with 2 for any error.

mod arguments;
mod artifact;
mod audit;
mod candidate;
mod completion;
mod config;
mod config_argument;
mod consume;
mod credentials;
mod demo;
mod environment;
mod extension;
mod failure;
mod filter;
mod gateway;
mod global_options;
mod help;
mod java;
mod key_value;
mod listing;
mod logging;
mod manifest;
mod message;
mod message_search;
mod offload;
mod offload_object;
mod output;
mod preview;
mod produce;
mod progress;
mod project;
mod quarantine;
mod recovery;
#[cfg(test)]
mod reference;
mod rocketmq;
mod serve;
mod subscription;
mod table;
mod table_file;
mod token;
mod topic;
mod trace;
mod try_extension;

use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use weir_model::ErrorCode;
use weir_server::config::misspelled_cli_variable;

use self::global_options::GlobalOptions;

/// A plugin host for message brokers: extensions decide which topics a client can see and which messages a
/// subscription receives.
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
    global: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the weir server: broker, listeners and extensions.
    Serve(serve::Serve),
    /// Run a temporary server with sample traffic and filters, to explore in the web console.
    Demo(demo::Demo),
    /// Create a project for a filter, transform or lister.
    New(project::New),
    /// Build a project into a component or a native library.
    Build(project::Build),
    /// Run an extension on sample input, without a server.
    Try(try_extension::Try),
    /// Register, list and remove extensions.
    #[command(subcommand)]
    Extension(extension::Extension),
    /// Bind filters to topics and subscriptions.
    #[command(subcommand)]
    Filter(filter::Filter),
    /// Put, list and remove the lookup tables that extensions read.
    #[command(subcommand)]
    Table(table::Table),
    /// Write the uploaded extensions, configurations, tables, bindings and lister to a directory.
    Export(manifest::Export),
    /// Show what applying a directory would change.
    ///
    /// Exits with 1 if anything would, and with 2 on an error.
    Diff(manifest::Diff),
    /// Validate a directory, then make the server match it.
    Apply(manifest::Apply),
    /// List, create, update and delete topics.
    #[command(subcommand)]
    Topic(topic::Topic),
    /// List, pause, resume, rewind and delete subscriptions.
    #[command(subcommand)]
    Subscription(subscription::Subscription),
    /// Choose the lister, and see what it shows to a client.
    #[command(subcommand)]
    Listing(listing::Listing),
    /// Inspect, release or drop messages quarantined after repeated filter failures.
    #[command(subcommand)]
    Quarantine(quarantine::Quarantine),
    /// Read and search stored messages, and diagnose why one was not delivered.
    #[command(subcommand)]
    Message(message::Message),
    /// Inspect the gateway, and manage its shared state.
    #[command(subcommand)]
    Gateway(gateway::Gateway),
    /// Inspect RocketMQ topics.
    #[command(subcommand)]
    Rocketmq(rocketmq::Rocketmq),
    /// Install the compiler for the Java source that RocketMQ consumers upload.
    #[command(subcommand)]
    Java(java::Java),
    /// Publish one message for each line of standard input or a file.
    Produce(produce::Produce),
    /// Receive and print messages.
    Consume(consume::Consume),
    /// Inspect offloaded ledgers, or claim them after a restore.
    #[command(subcommand)]
    Object(offload_object::Object),
    /// Create keys and tokens for authentication.
    #[command(subcommand)]
    Token(token::Token),
    /// List who changed which extension, binding, configuration or grant, oldest first.
    Audit(audit::Audit),
    /// Check a configuration file, or print the effective configuration.
    #[command(subcommand)]
    Config(config::Config),
    /// Print a script that completes commands, classes, topics and tables in a shell.
    #[command(after_help = "Example:\n  weir completions bash > /etc/bash_completion.d/weir")]
    Completions {
        /// Shell to generate completions for.
        shell: clap_complete::Shell,
    },
    /// Internal: write the manual pages for a package.
    #[command(hide = true)]
    Manual {
        /// Existing directory for the pages.
        directory: std::path::PathBuf,
    },
}

/// Parses the process arguments and runs the command.
pub fn main(version: &'static str) -> ExitCode {
    weir_host::run_child_if_requested();
    completion::answer_if_requested();
    let definition = || help::arranged(Cli::command().version(version));
    let parsed = definition().try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches));
    let Cli { global, command } = match parsed {
        Ok(cli) => cli,
        // Usage errors exit with code 2, and help requests with 0.
        Err(error) if error.use_stderr() && requests_json() => return failure::print_usage_error(&error),
        Err(error) => {
            failure::escape_arguments(help::suggest_command(error, definition(), std::env::args_os())).exit()
        }
    };
    let is_client_command = !matches!(
        command,
        Command::Serve(_)
            | Command::Demo(_)
            | Command::New(_)
            | Command::Build(_)
            | Command::Java(_)
            | Command::Config(_)
            | Command::Token(_)
            | Command::Completions { .. }
            | Command::Manual { .. }
    );
    let failure = if matches!(command, Command::Diff(_)) { ExitCode::from(2) } else { ExitCode::FAILURE };
    // A server can fail for any reason. Other commands give a kind to whatever is not wrong with their input.
    let is_server = matches!(command, Command::Serve(_) | Command::Demo(_));
    let default_code = if is_server { ErrorCode::Other } else { ErrorCode::Invalid };
    let result = match command {
        _ if is_client_command && let Some(reason) = misspelled_variable(&global) => Err(anyhow!(reason)),
        Command::Completions { shell } => completion::script(shell).map(|script| output::write(&script)),
        Command::Manual { directory } => clap_mangen::generate_to(definition(), &directory)
            .with_context(|| format!("cannot write the manual pages to {}", directory.display())),
        Command::Serve(serve) => {
            weir_runtime::record_native_crashes();
            serve.run()
        }
        Command::Demo(demo) => demo.run(&global),
        Command::New(new) => new.run(&global),
        Command::Build(build) => build.run(&global),
        Command::Java(java) => java.run(&global),
        Command::Try(command) => on_runtime(command.run(&global)),
        Command::Config(config) => config.run(&global),
        Command::Object(object) => on_runtime(object.run(&global)),
        Command::Token(token) => token.run(&global),
        Command::Audit(audit) => on_runtime(audit.run(&global)),
        Command::Extension(extension) => on_runtime(extension.run(&global)),
        Command::Filter(filter) => on_runtime(filter.run(&global)),
        Command::Table(table) => on_runtime(table.run(&global)),
        Command::Export(export) => on_runtime(export.run(&global)),
        Command::Diff(diff) => match on_runtime(diff.run(&global)) {
            Ok(true) => return ExitCode::FAILURE,
            result => result.map(drop),
        },
        Command::Apply(apply) => on_runtime(apply.run(&global)),
        Command::Topic(topic) => on_runtime(topic.run(&global)),
        Command::Subscription(subscription) => on_runtime(subscription.run(&global)),
        Command::Listing(listing) => on_runtime(listing.run(&global)),
        Command::Quarantine(quarantine) => on_runtime(quarantine.run(&global)),
        Command::Message(message) => on_runtime(message.run(&global)),
        Command::Gateway(gateway) => on_runtime(gateway.run(&global)),
        Command::Rocketmq(rocketmq) => on_runtime(rocketmq.run(&global)),
        Command::Produce(produce) => on_runtime(produce.run(&global)),
        Command::Consume(consume) => on_runtime(consume.run(&global)),
    };
    match global.check_confirmed().and(result) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            failure::print(&error, default_code, global.output);
            failure
        }
    }
}

/// Returns whether arguments that failed to parse request JSON output.
fn requests_json() -> bool {
    let arguments: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let has_separate_value =
        arguments.windows(2).any(|pair| matches!(&*pair[0], "-o" | "--output") && pair[1] == "json");
    has_separate_value
        || arguments.iter().any(|argument| matches!(&**argument, "-ojson" | "-o=json" | "--output=json"))
}

/// Returns an error message if an environment variable looks like a misspelled CLI variable. Failing is safer
/// than contacting the wrong server.
fn misspelled_variable(global: &GlobalOptions) -> Option<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    misspelled_cli_variable(names, &global.fallback_variables())
}

/// Runs a client command on a single-threaded runtime.
fn on_runtime<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // A thread still blocked on standard input must not keep the process alive.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_a_description_and_an_example() {
        fn check(command: &clap::Command, path: &str) {
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
            {
                let path = format!("{path} {}", sub.get_name());
                assert!(sub.get_about().is_some(), "{path} has no description");
                if sub.has_subcommands() {
                    check(sub, &path);
                } else {
                    let after = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
                    assert!(after.contains(&path), "{path} has no example: {after:?}");
                }
            }
        }
        check(&Cli::command(), "weir");
    }

    #[test]
    fn explicit_option_overrides_its_variable() {
        let fallbacks = |arguments: &[&str]| {
            let all = [&["weir", "extension", "list"][..], arguments].concat();
            Cli::try_parse_from(all).unwrap().global.fallback_variables()
        };
        assert_eq!(fallbacks(&[])[..4], ["WEIR_URL", "WEIR_SERVICE_URL", "WEIR_TOKEN", "WEIR_TOKEN_FILE"]);
        let given = ["--url=http://x:1", "--token=t", "--tls-cert-file=c", "--tls-key-file=k"];
        assert_eq!(fallbacks(&given), ["WEIR_SERVICE_URL", "WEIR_CLIENT_TLS_CA_FILE"]);
    }

    /// Splits a shell line such as `a | weir b 'c d'; weir e > f &` into the words of each command.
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

    /// Returns whether a file named in an example exists after `make run`, which puts the samples in the
    /// plugin directory.
    fn example_file_exists(file: &str) -> bool {
        let workspace = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
        let samples = std::fs::read_to_string(workspace.join("plugins/guests.mk")).unwrap();
        workspace.join(file).exists()
            || samples.split_whitespace().any(|word| word.trim_end_matches(';') == file)
    }

    #[test]
    fn every_example_parses_and_names_existing_files() {
        fn check(command: &clap::Command, run: &mut Vec<String>) {
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in after.lines().filter(|line| line.starts_with("  ")) {
                for words in commands(line).into_iter().filter(|words| words[0] == "weir") {
                    let end = words.iter().position(|word| word == ">").unwrap_or(words.len());
                    if let Err(error) = Cli::try_parse_from(&words[..end]) {
                        panic!("{line}: {error}");
                    }
                    for word in &words[1..end] {
                        let extension =
                            std::path::Path::new(word).extension().and_then(|extension| extension.to_str());
                        if matches!(extension, Some("toml" | "wasm" | "so" | "json" | "jsonl" | "md" | "txt"))
                        {
                            assert!(example_file_exists(word), "{line}: {word} does not exist");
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
        assert!(!example_file_exists("plugins/nothing.wasm"));
    }
}
