//! The layout of `--help`, and the suggestion for an unknown command.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};

const GROUPS: &[(&str, &[&str])] = &[
    ("Run a server", &["demo", "serve", "config", "gateway"]),
    ("Write an extension", &["new", "build", "try"]),
    ("Put extensions to use", &["extension", "filter", "listing", "table"]),
    ("Manage them from files", &["export", "diff", "apply"]),
    ("Diagnose and recover", &["message", "subscription", "quarantine", "audit"]),
    ("Work with topics", &["topic", "produce", "consume", "rocketmq", "object"]),
    ("Set up tools", &["token", "java", "completions"]),
];

/// Groups the commands by task, and describes the global options only in the overview.
pub(crate) fn arranged(command: Command) -> Command {
    let globals = command.get_arguments().filter(|argument| argument.is_global_set());
    let hidden = Vec::from_iter(globals.map(|argument| argument.clone().hide(true)));
    let names = Vec::from_iter(hidden.iter().filter_map(Arg::get_long).map(|name| format!("--{name}")));
    let note = format!("weir --help describes the global options: {}", names.join(", "));
    // A command that has its own copy of a global option passes that on to its subcommands.
    grouped(command.mut_subcommands(|child| with_note(child.args(&hidden), &note)))
}

fn with_note(command: Command, note: &str) -> Command {
    let text =
        command.get_after_help().map_or_else(|| note.to_owned(), |examples| format!("{examples}\n\n{note}"));
    command.after_help(text).mut_subcommands(|child| with_note(child, note))
}

/// Names the commands that the user may mean by an unknown first word, such as `weir gateway status` for `weir status`.
/// clap looks only among the commands of that level.
pub(crate) fn suggest_command(
    mut error: clap::Error,
    command: Command,
    arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let mut commands = Vec::new();
    for group in command.get_subcommands().filter(|group| !group.is_hide_set()) {
        let group_name = group.get_name();
        commands.push((group_name.to_owned(), format!("weir {group_name}")));
        let names = group.get_subcommands().filter(|child| !child.is_hide_set()).map(Command::get_name);
        commands.extend(names.map(|name| (name.to_owned(), format!("weir {group_name} {name}"))));
    }
    let lenient = command.allow_external_subcommands(true).try_get_matches_from(arguments);
    let is_first_word = lenient.is_ok_and(|matches| matches.subcommand_name() == Some(word));
    let names = Vec::from_iter(commands.iter().map(|(name, _)| name.as_str()));
    if is_first_word && let Some(nearest) = weir_text::nearest(word, &names) {
        let meant = commands.iter().filter(|(name, _)| name == nearest).map(|(_, path)| path.clone());
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant.collect()));
    }
    error
}

/// Replaces clap's single list of subcommands.
fn grouped(command: Command) -> Command {
    let heading = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        template.push_str(&format!("\n{heading}{task}:{heading:#}\n"));
        for name in *names {
            let about =
                command.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            template.push_str(&format!("  {literal}{name:14}{literal:#}{about}\n"));
        }
    }
    template.push_str(&format!("\n{heading}Global options:{heading:#}\n{{options}}{{after-help}}"));
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};

    fn error_of(line: &str) -> String {
        let command = || super::arranged(crate::Cli::command());
        let error = command().try_get_matches_from(line.split(' ')).unwrap_err();
        super::suggest_command(error, command(), line.split(' ')).to_string()
    }

    #[test]
    fn unknown_command_gets_the_nearest_one() {
        for (line, tip) in [
            ("weir status", "'weir gateway status'"),
            ("weir --url x logs demo.A -f", "'weir extension logs'"),
            ("weir why", "'weir message why'"),
            ("weir regster a.wasm", "'weir extension register'"),
            ("weir biuld", "'weir build'"),
            ("weir rollback", "'weir extension rollback', 'weir filter rollback', 'weir table rollback'"),
            ("weir extension log", ": 'logs'"),
        ] {
            assert!(error_of(line).contains(tip), "{}", error_of(line));
        }
        for line in ["weir extension why", "weir zzzzzz"] {
            assert!(!error_of(line).contains("'weir "), "{}", error_of(line));
        }
    }

    #[test]
    fn only_the_overview_describes_the_global_options() {
        assert!(error_of("weir --help").contains("WEIR_TOKEN_FILE"));
        for line in ["weir try --help", "weir extension --help", "weir extension logs --help"] {
            let help = error_of(line);
            assert!(help.contains("--token-file") && !help.contains("WEIR_TOKEN_FILE"), "{help}");
        }
    }

    #[test]
    fn every_command_is_in_one_group() {
        let cli = crate::Cli::command();
        let shown = cli.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands = Vec::from_iter(shown.map(Command::get_name));
        let mut grouped = Vec::from_iter(super::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
