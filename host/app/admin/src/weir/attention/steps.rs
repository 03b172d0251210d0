//! The items about single steps of chains: those that have stopped matching, and the names that no message has had.

use std::time::{Duration, SystemTime};

use weir_filter::{ABSENT_AFTER, BindingId, StepReport, Stop, Target, owner_of};
use weir_text::ShellCommand;

use super::{Attention, AttentionKind};

/// Describes a rule that has stopped matching. It names the rule only for a caller who may know its path.
pub(super) fn unmatched_rule(rule: Option<&str>, required: Option<&str>, messages: u64) -> String {
    let subject = rule.map_or_else(|| "a rule".to_owned(), |rule| format!("the rule for {rule}"));
    format!(
        "{subject}{} used to match, and has found nothing in the last {messages} messages; if its field has been renamed, \
         that is now delivered, or hidden by an allow list. Correct the rule, and rewind if consumers need the field",
        place_in(required)
    )
}

pub(super) fn place_in(required: Option<&str>) -> String {
    required.map(|name| format!(" in the required binding {name}")).unwrap_or_default()
}

/// Returns the items for a filter that has stopped accepting, and for rules and lookups that have stopped matching.
pub(super) fn stops(step: &StepReport) -> Vec<Attention> {
    let required = required_name(step.binding.as_ref());
    let place = place_in(required.as_deref());
    let item = |kind, reason, Stop { messages, since }| {
        let item = Attention::of_target(kind, reason, &step.target, &step.subscription);
        let (class, command) = (Some(step.class.to_string()), rewind_command(step, since));
        Attention {
            class,
            count: Some(messages),
            at: Some(since),
            required: required.clone(),
            command,
            ..item
        }
    };
    let filter = step.stop.map(|stop| {
        let reason = format!(
            "{}{place} has rejected the last {} messages, although earlier ones were accepted. If the filter or its table was \
             changed by mistake, roll that back and rewind. If a producer has changed a field, copy the rewind command, correct the filter, and then run the command",
            step.class, stop.messages
        );
        item(AttentionKind::RejectsAll, reason, stop)
    });
    let rules = step.matches.rules.iter().zip(&step.rule_stops).filter_map(|(rule, stop)| {
        let reason = unmatched_rule(None, required.as_deref(), stop.as_ref()?.messages);
        Some(Attention {
            rule: Some(rule.text.clone()),
            ..item(AttentionKind::RuleUnmatched, reason, (*stop)?)
        })
    });
    let lookups = step.table_stops.iter().filter_map(|(table, stop)| {
        let stop = (*stop)?;
        let reason = format!(
            "{}{place} used to find rows in the table {table}, and has found none in the last {} lookups; a producer, the \
             export or an earlier transform may have changed the keys. `weir message why` shows the key of a message",
            step.class, stop.messages
        );
        Some(Attention { table: Some(table.to_string()), ..item(AttentionKind::RuleUnmatched, reason, stop) })
    });
    filter.into_iter().chain(rules).chain(lookups).collect()
}

fn rewind_command(step: &StepReport, since: u64) -> Option<String> {
    match &step.target {
        Target::Topic(topic) => {
            let time =
                humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_millis(since));
            let command = ShellCommand::new("weir subscription rewind").arg(topic.as_str());
            Some(command.option("-s", &step.subscription).option("--missed-since", time).to_string())
        }
        Target::Group(name) | Target::Pattern(name) => {
            let (topic, group) = name.split_once('@')?;
            Some(ShellCommand::reset_offset(topic, group, since).to_string())
        }
    }
}

pub(super) fn required_name(binding: Option<&BindingId>) -> Option<String> {
    if let Some(BindingId::Required(name)) = binding { Some(name.to_string()) } else { None }
}

/// Returns the item for the names of a step that no message has had.
pub(super) fn absent(step: &StepReport) -> Option<Attention> {
    step.absent.first()?;
    let item = Attention {
        class: Some(step.class.to_string()),
        required: required_name(step.binding.as_ref()),
        rule: Some(format!("{:.1000}", step.absent.join(", "))),
        is_of_tenant: step.binding.as_ref().is_none_or(|id| owner_of(id).is_some()),
        ..Attention::of_target(AttentionKind::AbsentName, String::new(), &step.target, &step.subscription)
    };
    Some(Attention { reason: absent_names(None, &item), ..item })
}

/// Describes that item. It has the names only for a caller who may know them.
pub(super) fn absent_names(names: Option<&str>, item: &Attention) -> String {
    let class = item.class.as_deref().unwrap_or_default();
    let remedy = match class {
        "weir.Redact" => "it hides nothing; correct the rule, or mark it as optional",
        _ => "correct the filter, and rewind to get what it has rejected",
    };
    format!(
        "{class}{} looks for {} none of the first {ABSENT_AFTER} messages had. If that is misspelt, {remedy}",
        place_in(item.required.as_deref()),
        names.map_or_else(|| "a name that".to_owned(), |names| format!("{names}, which"))
    )
}
