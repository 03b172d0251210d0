//! `weir filter`.

use clap::{Args, Subcommand, ValueEnum};
use weir_client::admin::model::{Binding, Filter as FilterOf};
use weir_extension::TopicName;
use weir_text::needs_escape;

use super::extension::{done, read_config};
use super::output::{self, Table};
use super::trace::Trace;
use super::{Format, Global, arguments};

#[derive(Debug, Subcommand)]
pub(super) enum Filter {
    /// Put filters between topics and a subscription, in place of those there are.
    #[command(
        after_help = "Examples:\n  weir filter bind --topic flights --subscription late demo.LateFlights --on-failure withhold\n  weir filter bind --topic orders -s large weir.Sql92 --config '{\"expression\": \"amount > 99\"}'"
    )]
    Bind(Bind),
    /// List all bindings.
    #[command(after_help = "Example:\n  weir filter list")]
    List,
    /// Follow what filters decide, as they do: of which topic, subscription and message, by which versions, and why.
    #[command(
        after_help = "Examples:\n  weir filter trace --topic orders -s urgent\n  weir filter trace --class demo.LateFlights --sample 1000 -o json"
    )]
    Trace(Trace),
    /// Take a binding away: everything is delivered then, unless another one covers it too.
    #[command(after_help = "Example:\n  weir filter unbind --topic flights --subscription late")]
    Unbind(Which),
}

#[derive(Debug, Args)]
pub(super) struct Which {
    #[command(flatten)]
    target: Target,
    /// The subscription; all of the topic's without it.
    #[arg(long, short = 's')]
    subscription: Option<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Target {
    /// The topic: all of its partitions.
    #[arg(long, value_parser = arguments::topic)]
    topic: Option<String>,
    /// All topics whose whole name matches this regular expression: tenant/namespace/topic.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// A RocketMQ topic, for one of its groups whose consumers have a class filter and send none.
    #[arg(long, value_name = "TOPIC@GROUP", conflicts_with = "subscription")]
    group: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Bind {
    #[command(flatten)]
    which: Which,
    /// The filters, by class name, in the order in which they are asked.
    #[arg(required = true, value_name = "CLASS", value_parser = arguments::class)]
    filters: Vec<String>,
    /// A configuration for this binding alone, in place of that of the class: JSON, or a file that holds it. Of one filter.
    #[arg(long, value_name = "FILE|JSON")]
    config: Option<String>,
    /// What becomes of a message that a filter breaks on.
    #[arg(long, value_enum, default_value_t = Policy::Withhold)]
    on_failure: Policy,
    /// Replace a binding also by classes that are not registered yet.
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Policy {
    /// It is delivered as if accepted.
    Deliver,
    /// It is judged again later, with growing pauses.
    Withhold,
    /// It is acknowledged for good.
    Discard,
}

impl Policy {
    fn as_str(self) -> &'static str {
        match self {
            Self::Deliver => "deliver",
            Self::Withhold => "withhold",
            Self::Discard => "discard",
        }
    }
}

impl Which {
    /// As it is sent; a topic by its full name.
    fn binding(&self) -> anyhow::Result<Binding> {
        let topic = self.target.topic.as_deref().map(TopicName::new).transpose()?;
        Ok(Binding {
            topic: topic.map(|topic| topic.to_string()),
            pattern: self.target.pattern.clone(),
            group: self.target.group.clone(),
            subscription: self.subscription.clone(),
            ..Binding::default()
        })
    }
}

impl Filter {
    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        let admin = global.admin()?;
        match self {
            Self::List => print(&admin.bindings().await?, global.output),
            Self::Trace(trace) => trace.run(global).await,
            Self::Bind(Bind { which, filters, config, on_failure, force }) => {
                let own = match (config, &filters[..]) {
                    (None, _) => None,
                    (Some(config), [class]) => {
                        let config = Some(read_config(&config)?);
                        Some(vec![FilterOf::Configured { class: class.clone(), config }])
                    }
                    (Some(_), _) => anyhow::bail!(
                        "--config is for one filter, and {} are named; bind a chain by PUT /weir/v1/bindings, or in the \
                         configuration file",
                        filters.len()
                    ),
                };
                let binding = Binding {
                    filters: own.unwrap_or_else(|| filters.iter().cloned().map(FilterOf::Class).collect()),
                    on_failure: Some(on_failure.as_str().to_owned()),
                    ..which.binding()?
                };
                let known = admin.extensions().await?;
                let is_missing = |class: &str| known.iter().all(|extension| extension.class != class);
                let missing: Vec<&String> = filters.iter().filter(|class| is_missing(class)).collect();
                let works = |one: &Binding| !one.filters.iter().any(|filter| is_missing(filter.class()));
                if let Some(first) = missing.first().filter(|_| !force)
                    && let Some(before) = admin.bindings().await?.iter().find(|one| is_of_same(one, &binding))
                    && works(before)
                {
                    anyhow::bail!(
                        "{first} is not registered, and would take the place of {}; weir extension list names what is, \
                         --force binds it all the same",
                        before.filters.iter().map(FilterOf::class).collect::<Vec<_>>().join(", ")
                    );
                }
                admin.put_binding(&binding).await?;
                let of = match &binding.group {
                    Some(group) => format!("consumers of {group} that subscribe by a class"),
                    None => in_words(&binding),
                };
                for filter in missing {
                    output::note(&not_registered(filter, on_failure, &of));
                }
                let text = format!("{of}: messages pass {} first", filters.join(", then "));
                done(global.output, &text)
            }
            Self::Unbind(which) => {
                let binding = which.binding()?;
                admin.remove_binding(&binding).await?;
                done(global.output, &format!("{}: the binding is gone", in_words(&binding)))
            }
        }
    }
}

/// Whether one takes the place of the other.
fn is_of_same(one: &Binding, other: &Binding) -> bool {
    let of = |binding: &Binding| {
        let Binding { topic, pattern, group, subscription, .. } = binding;
        [topic, pattern, group, subscription].map(Clone::clone)
    };
    of(one) == of(other)
}

/// What it means that a filter of a binding is not registered.
fn not_registered(filter: &str, on_failure: Policy, of: &str) -> String {
    let meanwhile = match on_failure {
        Policy::Deliver => format!("until it is, {of} gets messages that it has not judged"),
        Policy::Withhold | Policy::Discard => format!("until it is, nothing is delivered to {of}"),
    };
    format!(
        "{filter} is not registered: {meanwhile} (weir extension register, or a file in the plug-in folder)"
    )
}

/// Which topics and subscriptions a binding covers.
pub(super) fn in_words(binding: &Binding) -> String {
    let target = target(binding);
    match &binding.subscription {
        _ if binding.group.is_some() => target,
        Some(subscription) => format!("subscription {subscription} of {target}"),
        None => format!("every subscription of {target}"),
    }
}

/// What takes a binding away.
pub(super) fn how_to_unbind(binding: &Binding) -> String {
    if binding.origin.as_deref() == Some("file") {
        return "it stands under [[bindings]] in the configuration file".to_owned();
    }
    let mut command = String::from("weir filter unbind");
    for (option, value) in [
        ("topic", &binding.topic),
        ("pattern", &binding.pattern),
        ("group", &binding.group),
        ("subscription", &binding.subscription),
    ] {
        if let Some(value) = value {
            // What begins with a dash would be taken for an option.
            let between = if value.starts_with('-') { '=' } else { ' ' };
            command.push_str(&format!(" --{option}{between}{}", in_quotes(value)));
        }
    }
    command
}

/// One word of a shell's line, whatever it holds. Control characters, which a terminal obeys and a paste loses, are
/// written as bash, zsh and POSIX 2024 read them: `$'\033'`.
fn in_quotes(word: &str) -> String {
    if !word.contains(needs_escape) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let mut quoted = String::from("$'");
    for c in word.chars() {
        match c {
            '\'' | '\\' => quoted.extend(['\\', c]),
            // Three octal digits each, so that a digit that follows is none of theirs.
            c if needs_escape(c) => {
                c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| quoted.push_str(&format!("\\{byte:03o}")));
            }
            c => quoted.push(c),
        }
    }
    quoted + "'"
}

fn target(binding: &Binding) -> String {
    match (&binding.topic, &binding.pattern) {
        (Some(topic), _) => topic.clone(),
        (None, None) if binding.group.is_some() => {
            format!("RocketMQ group {}", binding.group.as_deref().unwrap_or_default())
        }
        (None, pattern) => format!("pattern {}", pattern.as_deref().unwrap_or_default()),
    }
}

/// A filter, and the configuration that the binding brings for it; without one it has that of its class.
fn with_config(filter: &FilterOf) -> String {
    match filter {
        FilterOf::Configured { class, config: Some(config) } => format!("{class} {config}"),
        FilterOf::Configured { class, config: None } | FilterOf::Class(class) => class.clone(),
    }
}

fn print(bindings: &[Binding], format: Format) -> anyhow::Result<()> {
    if format == Format::Json {
        return output::json(&bindings);
    }
    let mut table =
        Table::new(&["topic, pattern or group", "subscription", "filters", "on failure", "set by"]);
    for binding in bindings {
        let filters: Vec<String> = binding.filters.iter().map(with_config).collect();
        table.row([
            target(binding),
            binding.subscription.clone().unwrap_or_else(|| "(all)".into()),
            filters.join(", "),
            binding.on_failure.clone().unwrap_or_default(),
            binding.origin.clone().unwrap_or_default(),
        ]);
    }
    table.print();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a shell makes of the words of a line.
    fn words(line: &str) -> String {
        let printf = format!("printf '<%s>' {line}");
        let output = std::process::Command::new("bash").args(["-c", &printf]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn the_command_that_unbinds_is_one_whatever_the_binding_is_called() {
        for subscription in [
            "late",
            "it's $HOME; `id` \"x\" \\ *",
            "-v",
            "tab\tline\nbell\u{7}1 \u{1b}[31m it's \\n \u{9b} \u{202e}",
            "",
        ] {
            let binding = Binding {
                topic: Some("persistent://public/default/flights".to_owned()),
                subscription: Some(subscription.to_owned()),
                ..Binding::default()
            };
            let command = how_to_unbind(&binding);
            assert!(!command.contains(needs_escape), "{command:?}");
            let topic = "<--topic><persistent://public/default/flights>";
            let subscription = match subscription {
                "-v" => "<--subscription=-v>".to_owned(),
                other => format!("<--subscription><{other}>"),
            };
            assert_eq!(words(&command), format!("<weir><filter><unbind>{topic}{subscription}"), "{command}");
        }
    }
}
