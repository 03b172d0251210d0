//! Bindings as text: in messages, in the list, and in commands to copy.

use weir_client::admin::model::{Binding, Filter as FilterSpec};
use weir_text::ShellCommand;

use crate::output::Table;

/// Returns the options that identify a binding. A binding replaces one with the same values.
pub(super) fn selectors(binding: &Binding) -> Vec<(&'static str, &Option<String>)> {
    let Binding { topic, pattern, group, subscription, .. } = binding;
    match binding.required {
        Some(_) => vec![("--required", &binding.required)],
        None => {
            vec![
                ("--topic", topic),
                ("--pattern", pattern),
                ("--group", group),
                ("--subscription", subscription),
            ]
        }
    }
}

/// Describes the topics and subscriptions that a binding applies to.
pub(crate) fn describe_scope(binding: &Binding) -> String {
    let target = target(binding);
    match &binding.subscription {
        _ if binding.group.is_some() => target,
        Some(subscription) => format!("subscription {subscription} of {target}"),
        None => format!("every subscription of {target}"),
    }
}

/// Like [`describe_scope`], with the name and the exemptions of a required binding.
pub(crate) fn describe_audience(binding: &Binding) -> String {
    let scope = describe_scope(binding);
    binding
        .required
        .as_ref()
        .map_or(scope.clone(), |name| format!("{scope} (required binding {name}{})", exceptions(binding)))
}

/// Names a binding that is known only by its [`selectors`].
pub(super) fn describe_id(binding: &Binding) -> String {
    binding
        .required
        .as_ref()
        .map_or_else(|| describe_scope(binding), |name| format!("required binding {name}"))
}

fn exceptions(binding: &Binding) -> String {
    let lists = [
        ("except", &binding.except_roles),
        ("copies in", &binding.copies_in),
        ("no copies in", &binding.no_copies_in),
    ];
    let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
    Vec::from_iter(lists.map(|(label, items)| format!(", {label} {}", items.join(", ")))).concat()
}

/// Returns the command or instruction that removes a binding.
pub(crate) fn unbind_hint(binding: &Binding) -> String {
    if binding.origin.as_deref() == Some("file") {
        return "remove it from [[bindings]] in the configuration file".to_owned();
    }
    with_selectors(ShellCommand::new("weir filter unbind"), binding).to_string()
}

/// Adds the options that identify a binding to a command.
pub(super) fn with_selectors(mut command: ShellCommand, binding: &Binding) -> ShellCommand {
    for (option, value) in selectors(binding) {
        if let Some(value) = value {
            command = command.option(option, value);
        }
    }
    command
}

fn target(binding: &Binding) -> String {
    match (&binding.topic, &binding.pattern, &binding.group) {
        (Some(topic), ..) => topic.clone(),
        (None, None, Some(group)) => format!("RocketMQ group {group}"),
        (None, pattern, _) => format!("pattern {}", pattern.as_deref().unwrap_or_default()),
    }
}

/// Formats a filter with its binding-specific configuration, if it has one.
fn with_config(filter: &FilterSpec) -> String {
    match filter {
        FilterSpec::Configured { class, config: Some(config) } => format!("{class} {config}"),
        FilterSpec::Configured { class, config: None } | FilterSpec::Class(class) => class.clone(),
    }
}

/// Describes everything about a binding but its scope.
pub(crate) fn describe_filters(binding: &Binding) -> String {
    let filters = Vec::from_iter(binding.filters.iter().map(with_config)).join(", then ");
    let consumers = if binding.all_consumers { ", all consumers" } else { "" };
    // A required binding keeps its name when it moves to other topics.
    let required = binding
        .required
        .as_ref()
        .map(|_| format!(", required for {}{}", target(binding), exceptions(binding)));
    let consumers = required.as_deref().unwrap_or(consumers);
    let on_failure = binding.on_failure.as_deref().unwrap_or("withhold");
    format!("{filters}{} (on failure: {on_failure}{consumers})", sees(binding))
}

fn sees(binding: &Binding) -> String {
    binding.sees.as_ref().map_or_default(|value| format!(" (sees the {value})"))
}

pub(super) fn print(bindings: &[Binding]) {
    let mut table =
        Table::new(&["topic, pattern or group", "subscription", "filters", "on failure", "set by"]);
    for binding in bindings {
        let filters: Vec<String> = binding.filters.iter().map(with_config).collect();
        table.row([
            target(binding),
            binding
                .subscription
                .clone()
                .or_else(|| {
                    binding.required.as_ref().map(|name| format!("(required: {name}{})", exceptions(binding)))
                })
                .unwrap_or_else(|| if binding.all_consumers { "(all consumers)" } else { "(all)" }.into()),
            filters.join(", ") + &sees(binding),
            binding.on_failure.clone().unwrap_or_default(),
            if binding.origin.as_deref() == Some("file") { "file" } else { "API" }.to_owned(),
        ]);
    }
    table.print();
}
