//! The overview of `weir --help`, which groups the commands by task.

use clap::Command;

const GROUPS: &[(&str, &[&str])] = &[
    ("Run a server", &["demo", "serve", "config", "gateway"]),
    ("Write an extension", &["new", "build", "try"]),
    ("Put extensions to use", &["extension", "filter", "listing", "table"]),
    ("Manage them from files", &["export", "diff", "apply"]),
    ("Diagnose and recover", &["message", "subscription", "quarantine", "audit"]),
    ("Work with topics", &["topic", "produce", "consume", "rocketmq", "object"]),
    ("Set up tools", &["token", "java", "completions"]),
];

/// Replaces clap's single list of subcommands.
pub(crate) fn grouped(command: Command) -> Command {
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
