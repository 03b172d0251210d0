//! `weir filter`: commands that manage bindings and trace filter decisions.

mod copies;
mod describe;
mod history;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::json;
use weir_client::admin::model::ErrorCode;
use weir_client::admin::model::{
    Binding, BindingEdits, BindingPreview, Extension, Filter as FilterSpec, PreviewFailure, VerdictCounts,
};
use weir_client::admin::routes::{
    DiffBindings, ListBindings, ListExtensions, PreviewBinding, RemoveBinding, SetBinding,
};
use weir_text::{ShellCommand, nearest};

pub(super) use self::describe::{describe_audience, describe_filters, describe_scope, unbind_hint};
use self::describe::{describe_id, print, selectors, with_selectors};
use super::arguments;
use super::config_argument::read_config;
use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::output::{self, Table, confirm};
use super::preview::{self, warn};
use super::recovery::Recover;
use super::trace::Trace;

#[derive(Debug, Subcommand)]
pub(super) enum Filter {
    /// Bind filters to topics and a subscription, replacing any existing binding with the same target.
    #[command(
        after_help = "Examples:\n  weir filter bind --topic orders -s urgent --cel 'payload.priority > 7' --dry-run\n  weir filter bind --topic flights --subscription late demo.LateFlights --on-failure withhold\n  weir filter bind --topic orders -s large weir.Sql92 --config '{\"expression\": \"amount > 99\"}'\n  weir filter bind --required pii --topic orders --except-role billing weir.Redact --config '{\"fields\": [{\"path\": \"email\", \"action\": \"remove\"}]}'"
    )]
    Bind(Bind),
    /// List all bindings.
    #[command(after_help = "Example:\n  weir filter list")]
    List,
    /// List the changes of a binding, oldest first.
    #[command(after_help = "Example:\n  weir filter history --topic orders -s urgent")]
    History(BindingSelector),
    /// Undo the last change of a binding, and print the commands that recover the messages it rejected.
    #[command(
        after_help = "Examples:\n  weir filter rollback --topic orders -s urgent --rewind\n  weir filter rollback --topic orders -s urgent --to 3"
    )]
    Rollback {
        #[command(flatten)]
        which: BindingSelector,
        /// Return to the state after this change of the history. With --rewind, the binding may be in that state already.
        #[arg(long, value_name = "NUMBER", value_parser = arguments::number)]
        to: Option<u64>,
        #[command(flatten)]
        recover: Recover,
    },
    /// Stream filter decisions as they are made: topic, subscription, message, filter versions and reason.
    #[command(
        after_help = "Examples:\n  weir filter trace --topic orders -s urgent\n  weir filter trace --class demo.LateFlights --sample 1000 -o json"
    )]
    Trace(Trace),
    /// Remove a binding. All messages are then delivered, unless another binding applies.
    #[command(after_help = "Example:\n  weir filter unbind --topic flights --subscription late")]
    Unbind(Unbind),
}

#[derive(Debug, Args)]
pub(super) struct Unbind {
    #[command(flatten)]
    which: BindingSelector,
    /// Remove the binding only if the preview is complete and has no warnings.
    #[arg(long, conflicts_with = "dry_run")]
    strict: bool,
    #[command(flatten)]
    rejects: preview::Rejects,
    /// Show what the removal would do with recent messages, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("binding").required(true).multiple(true).args(["topic", "pattern", "group", "required"]))]
pub(super) struct BindingSelector {
    #[command(flatten)]
    target: Target,
    /// Subscription name. If omitted, the binding applies to all subscriptions of the topic.
    #[arg(long, short = 's')]
    subscription: Option<String>,
    /// The name of a required binding, which applies to every subscription in addition to all other bindings, and can
    /// hide fields. A tenant's admin names it NAME@TENANT.
    #[arg(long, value_name = "NAME")]
    required: Option<String>,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct Target {
    /// Topic name. The binding applies to all its partitions.
    #[arg(long, value_parser = arguments::full_topic)]
    topic: Option<String>,
    /// All topics whose full name (tenant/namespace/topic) matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// A RocketMQ topic and a consumer group.
    #[arg(long, value_name = "TOPIC@GROUP", conflicts_with = "subscription")]
    group: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Bind {
    #[command(flatten)]
    which: BindingSelector,
    /// Class names, in evaluation order. A transform needs --required or --subscription.
    #[arg(required_unless_present_any = ["cel", "copies_in", "no_copies_in"], value_name = "CLASS", value_parser = arguments::class)]
    filters: Vec<String>,
    /// Filter with a CEL expression. Short for weir.Cel with this expression, after any other classes.
    #[arg(long, value_name = "EXPRESSION")]
    cel: Option<String>,
    /// Configuration for this binding, overriding that of the class: inline JSON or the path of a JSON file.
    /// Requires a single filter.
    #[arg(long, value_name = "FILE|JSON")]
    config: Option<String>,
    /// What to do with a message that a filter fails on. The default retries it and then quarantines it, but a message
    /// that would always fail, such as invalid JSON, can be quarantined without retries.
    #[arg(long, value_enum, default_value_t = FailurePolicy::Withhold)]
    on_failure: FailurePolicy,
    /// With --group: apply the filters to every consumer, after its own tags, SQL92 expression or class. With
    /// =false, only to those that name a class and have no filter of their own. A new binding has true, and a
    /// replacement keeps its value.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(conflicts_with_all = ["topic", "pattern"])]
    all_consumers: Option<bool>,
    /// With --required: a role to which the binding does not apply. May be repeated.
    #[arg(long, value_name = "ROLE", requires = "required", value_parser = one_role)]
    except_role: Vec<String>,
    /// With --required: further topics that hold retries or dead letters of its topics, so that it may change those. May be
    /// repeated. Without classes, the pattern is added to the existing binding. A replacement without this option keeps the
    /// patterns, and '' removes them.
    #[arg(long, value_name = "REGEX", requires = "required")]
    copies_in: Vec<String>,
    /// With --required: topics that hold no such copies, although their messages have the property REAL_TOPIC. Like
    /// --copies-in, which takes precedence.
    #[arg(long, value_name = "REGEX", requires = "required")]
    no_copies_in: Vec<String>,
    /// Which value the filters mean, if weir.Redact changes one that they read. Without it, such a binding is refused.
    #[arg(long, value_enum, value_name = "VALUE", conflicts_with = "group")]
    sees: Option<Sees>,
    /// Replace an existing binding even if the new classes are not registered yet, and set a required binding whose field or topic looks mistaken.
    #[arg(long)]
    force: bool,
    /// Set the binding only if the preview is complete and has no warnings.
    #[arg(long, conflicts_with = "dry_run")]
    strict: bool,
    #[command(flatten)]
    rejects: preview::Rejects,
    /// Show what the filters would do with recent messages, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Number of recent messages of each topic for --dry-run.
    #[arg(long, short = 'n', default_value_t = 1000, requires = "dry_run", value_parser = arguments::number)]
    count: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FailurePolicy {
    /// Deliver the message as if it had been accepted.
    Deliver,
    /// Re-evaluate the message with backoff, and then quarantine it. If every retry would fail, it can be quarantined at
    /// once (see broker.final-failures). A reader pauses at the message.
    Withhold,
    /// Acknowledge the message permanently without delivering it.
    Discard,
    /// Stop delivery at the message and re-evaluate it with backoff; never quarantine or skip it.
    Pause,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sees {
    /// The message as it was published. Only a superuser can choose this.
    Original,
    /// The redacted message.
    Output,
}

impl BindingSelector {
    fn binding(self) -> Binding {
        let Self { target: Target { topic, pattern, group }, subscription, required } = self;
        Binding { topic, pattern, group, subscription, required, ..Binding::default() }
    }
}

impl Filter {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let admin = global.admin()?;
        match self {
            Self::List => {
                let bindings = admin.call(ListBindings {}).await?;
                output::result(global.output, &bindings, |bindings| print(bindings))
            }
            Self::History(which) => history::list(global, &which.binding()).await,
            Self::Rollback { which, to, recover } => {
                history::roll_back(global, &which.binding(), to, recover).await
            }
            Self::Trace(trace) => trace.run(global).await,
            Self::Bind(bind) => bind.run(global).await,
            Self::Unbind(unbind) => unbind.run(global).await,
        }
    }
}

impl Unbind {
    async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let (admin, binding) = (global.admin()?, self.which.binding());
        let edits = BindingEdits { bindings: Vec::new(), remove: vec![binding.id()] };
        if self.dry_run {
            let route = DiffBindings { count: None, timeout: Some(preview::STRICT_TIMEOUT.as_secs()) };
            let preview = admin.call_with(route, &edits).await?;
            return output::result(global.output, &preview, |preview| {
                output::line(&format!(
                    "{}: the binding would be removed (dry run: nothing was changed)",
                    describe_id(&binding)
                ));
                preview::print(&preview.subscriptions);
                warn(preview.objections());
                preview::advise(&preview.advice);
            });
        }
        let preview = preview::of_bindings(&admin, &edits, self.strict).await?;
        if self.strict && preview.objections().next().is_some() {
            preview::note(&preview);
            anyhow::bail!(Coded(
                ErrorCode::StrictRefusal,
                "the binding was not removed, because of --strict".to_owned()
            ));
        }
        admin
            .call(RemoveBinding {
                binding: binding.id(),
                allow_rejects: self.rejects.allow_rejects,
                expect: None,
            })
            .await?;
        confirm(global.output, &format!("{}: binding removed", describe_id(&binding)))?;
        preview::note(&preview);
        Ok(())
    }
}

impl Bind {
    fn chain(&self) -> anyhow::Result<Vec<FilterSpec>> {
        let configured =
            |class: &str, config| FilterSpec::Configured { class: class.to_owned(), config: Some(config) };
        let mut chain = match (&self.config, &self.filters[..]) {
            (None, classes) => classes.iter().cloned().map(FilterSpec::Class).collect(),
            (Some(config), [class]) => vec![configured(class, read_config(config)?)],
            (Some(_), classes) => anyhow::bail!(
                "--config requires a single filter, but {} were given; configure a chain \
                 with PUT /weir/v1/bindings or in the configuration file",
                classes.len()
            ),
        };
        chain.extend(self.cel.iter().map(|text| configured("weir.Cel", json!({ "expression": text }))));
        Ok(chain)
    }

    async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let admin = global.admin()?;
        let filters = self.chain()?;
        let mut binding = Binding {
            filters,
            on_failure: self.on_failure.to_possible_value().map(|value| value.get_name().to_owned()),
            except_roles: self.except_role,
            copies_in: self.copies_in,
            no_copies_in: self.no_copies_in,
            sees: self.sees.and_then(|it| it.to_possible_value()).map(|value| value.get_name().to_owned()),
            ..self.which.binding()
        };
        if binding.filters.is_empty() {
            let has_other_options =
                self.strict || self.dry_run || !matches!(self.on_failure, FailurePolicy::Withhold);
            return copies::add_patterns(global, binding, has_other_options).await;
        }
        copies::keep_patterns(&admin, &mut binding).await?;
        binding.all_consumers = match self.all_consumers {
            Some(chosen) => chosen,
            None if binding.group.is_some() => {
                let existing = admin.call(ListBindings {}).await?;
                existing.iter().find(|old| old.group == binding.group).is_none_or(|old| old.all_consumers)
            }
            None => false,
        };
        if self.dry_run {
            let route = PreviewBinding { count: self.count.try_into().ok(), timeout: None };
            let preview = admin.call_with(route, &binding).await?;
            return output::result(global.output, &preview, |preview| {
                print_preview(preview, self.on_failure);
                preview::print(&preview.subscriptions);
                warn(&preview.warnings);
                preview::advise(&preview.advice);
            });
        }
        let classes: Vec<&str> = binding.filters.iter().map(FilterSpec::class).collect();
        let registered = admin.call(ListExtensions {}).await?;
        let is_missing = |class: &str| registered.iter().all(|extension| extension.class != class);
        let missing: Vec<&str> = classes.iter().copied().filter(|class| is_missing(class)).collect();
        if let Some(first) = missing.first().filter(|_| !self.force)
            && let Some(replaced) =
                admin.call(ListBindings {}).await?.iter().find(|old| selectors(old) == selectors(&binding))
            && !replaced.filters.iter().any(|filter| is_missing(filter.class()))
        {
            let reason = format!(
                "{first} is not registered and would replace {}; see weir extension list for \
                 the registered classes, or use --force to bind it anyway",
                replaced.filters.iter().map(FilterSpec::class).collect::<Vec<_>>().join(", ")
            );
            anyhow::bail!(Coded(ErrorCode::NeedsForce, reason));
        }
        // Afterwards, the messages that it rejects may be gone.
        let edits = BindingEdits { bindings: vec![binding.clone()], remove: Vec::new() };
        let preview = preview::of_bindings(&admin, &edits, self.strict).await?;
        if self.strict && (preview.objections().next().is_some() || !missing.is_empty()) {
            preview::note(&preview);
            missing.iter().for_each(|class| {
                warn(&[format!("{class} is not registered{}", suggestion(class, &registered))]);
            });
            anyhow::bail!(Coded(
                ErrorCode::StrictRefusal,
                "the binding was not set, because of --strict".to_owned()
            ));
        }
        let route = SetBinding { force: self.force, allow_rejects: self.rejects.allow_rejects, expect: None };
        let change = admin.call_with(route, &binding).await?;
        let scope = match &binding.group {
            Some(group) if binding.all_consumers => format!("all consumers of {group}"),
            Some(group) => format!("class filter consumers of {group}"),
            None => describe_audience(&binding),
        };
        for filter in missing {
            output::note(
                &(not_registered(filter, self.on_failure, &scope) + &suggestion(filter, &registered)),
            );
        }
        confirm(
            global.output,
            &format!("{scope}: filtered by {} ({})", classes.join(", then "), change.outcome),
        )?;
        if let Some(before) = change.before.filter(|_| change.outcome == "replaced") {
            let rollback = with_selectors(ShellCommand::new("weir filter rollback"), &binding);
            confirm(
                global.output,
                &format!("before: {}; {rollback} restores that", describe_filters(&before)),
            )?;
        }
        for other in &change.overrides {
            let (scope, filters) = (describe_scope(other), describe_filters(other));
            warn(&[format!("it overrides the binding of {scope}, which no longer applies here: {filters}")]);
        }
        if binding.group.is_some() && !binding.all_consumers {
            output::note(
                "consumers with tags, SQL92 or a filter of their own bypass it; --all-consumers covers them",
            );
        }
        preview::note(&preview);
        Ok(())
    }
}

/// Refuses a list, which would be taken for the name of one role.
fn one_role(text: &str) -> Result<String, &'static str> {
    if text.contains(',') {
        return Err("repeat the option for each role; a role with a comma needs a manifest");
    }
    Ok(text.to_owned())
}

/// Suggests a registered class for one that is missing. A tenant's class has the suffix `@TENANT`.
fn suggestion(class: &str, registered: &[Extension]) -> String {
    let names: Vec<&str> = registered.iter().map(|extension| extension.class.as_str()).collect();
    let bare = |name: &str| name.split('@').next().unwrap_or(name).to_lowercase();
    let same = names.iter().copied().find(|name| bare(name) == bare(class));
    same.or_else(|| nearest(class, &names).filter(|name| name.len().abs_diff(class.len()) <= 2))
        .map(|name| format!("; did you mean {name}?"))
        .unwrap_or_default()
}

fn print_preview(BindingPreview { counts, filters, .. }: &BindingPreview, on_failure: FailurePolicy) {
    let total = output::pluralize(counts.messages, "recent message", "recent messages");
    let failed = match (counts.failed, on_failure) {
        (0, _) => String::new(),
        (failed, FailurePolicy::Deliver) => format!(", and {failed} would fail and be delivered"),
        (failed, FailurePolicy::Withhold) => format!(", and {failed} would fail and be withheld"),
        (failed, FailurePolicy::Discard) => format!(", and {failed} would fail and be discarded"),
        (failed, FailurePolicy::Pause) => format!(", and {failed} would fail and pause delivery"),
    };
    output::line(&format!(
        "{} of {total} would pass{failed} (dry run: nothing was changed)",
        counts.accepted
    ));
    output::line("");
    let mut table = Table::new(&["filter", "messages", "accepted", "rejected", "rescheduled", "failed"]);
    for filter in filters {
        let VerdictCounts { messages, accepted, rejected, rescheduled, failed } = filter.counts;
        let cells: [&dyn ToString; 6] =
            [&filter.class, &messages, &accepted, &rejected, &rescheduled, &failed];
        table.row(cells.map(ToString::to_string));
    }
    table.print();
    for filter in filters {
        for PreviewFailure { reason, messages, id, .. } in &filter.failures {
            let messages = output::pluralize(*messages, "message", "messages");
            output::paragraph(&format!("{} fails on {messages}, such as {id}: {reason}", filter.class));
        }
    }
}

/// Returns the warning for a bound filter that is not registered.
fn not_registered(filter: &str, on_failure: FailurePolicy, scope: &str) -> String {
    let consequence = match on_failure {
        FailurePolicy::Deliver => format!("messages are delivered to {scope} without being evaluated by it"),
        FailurePolicy::Withhold | FailurePolicy::Discard | FailurePolicy::Pause => {
            format!("nothing is delivered to {scope}")
        }
    };
    format!(
        "{filter} is not registered: until it is, {consequence} (use weir extension register, or put its file \
         in the plugin directory)"
    )
}
