//! Bindings as text: in messages, in the list, and in commands to copy.

use weir_client::admin::model::{Binding, BindingDetails, Filter as FilterSpec};
use weir_text::ShellCommand;

use crate::output::Table;

/// Returns the options that identify a binding. A binding replaces one with the same values.
pub(super) fn selectors(details: &BindingDetails) -> Vec<(&'static str, &Option<String>)> {
    let Binding { topic, pattern, group, subscription, .. } = &details.binding;
    match details.required {
        Some(_) => vec![("--required", &details.required)],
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
pub(crate) fn describe_audience(details: &BindingDetails) -> String {
    let scope = describe_scope(&details.binding);
    details
        .required
        .as_ref()
        .map_or(scope.clone(), |name| format!("{scope} (required binding {name}{})", exceptions(details)))
}

/// Names a binding that is known only by its [`selectors`].
pub(super) fn describe_id(details: &BindingDetails) -> String {
    details
        .required
        .as_ref()
        .map_or_else(|| describe_scope(&details.binding), |name| format!("required binding {name}"))
}

fn exceptions(details: &BindingDetails) -> String {
    if details.except_roles.is_empty() {
        String::new()
    } else {
        format!(", except {}", details.except_roles.join(", "))
    }
}

/// Returns the command or instruction that removes a binding.
pub(crate) fn unbind_hint(binding: &BindingDetails) -> String {
    if binding.binding.origin.as_deref() == Some("file") {
        return "remove it from [[bindings]] in the configuration file".to_owned();
    }
    with_selectors(ShellCommand::new("weir filter unbind"), binding).to_string()
}

/// Adds the options that identify a binding to a command.
pub(super) fn with_selectors(mut command: ShellCommand, binding: &BindingDetails) -> ShellCommand {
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
pub(crate) fn describe_filters(
    details @ BindingDetails { binding, all_consumers, .. }: &BindingDetails,
) -> String {
    let filters = Vec::from_iter(binding.filters.iter().map(with_config)).join(", then ");
    let consumers = if *all_consumers { ", all consumers" } else { "" };
    // A required binding keeps its name when it moves to other topics.
    let required = details
        .required
        .as_ref()
        .map(|_| format!(", required for {}{}", target(binding), exceptions(details)));
    let consumers = required.as_deref().unwrap_or(consumers);
    format!("{filters} (on failure: {}{consumers})", binding.on_failure.as_deref().unwrap_or("withhold"))
}

pub(super) fn print(bindings: &[BindingDetails]) {
    let mut table =
        Table::new(&["topic, pattern or group", "subscription", "filters", "on failure", "set by"]);
    for details @ BindingDetails { binding, all_consumers, required, .. } in bindings {
        let filters: Vec<String> = binding.filters.iter().map(with_config).collect();
        table.row([
            target(binding),
            binding
                .subscription
                .clone()
                .or_else(|| {
                    required.as_ref().map(|name| format!("(required: {name}{})", exceptions(details)))
                })
                .unwrap_or_else(|| if *all_consumers { "(all consumers)" } else { "(all)" }.into()),
            filters.join(", "),
            binding.on_failure.clone().unwrap_or_default(),
            binding.origin.clone().unwrap_or_default(),
        ]);
    }
    table.print();
}
