//! Filters that read what an earlier redaction hides. They would see a hidden amount as 0, and reject every message.

use std::sync::Arc;

use weir_registry::ConfiguredExtension;
use weir_schema::decode::{PayloadRead, ReadExtent};
use weir_text::{Reason, Remedy, reason};
use weir_types::{ClassName, ComparedPart, Field, MessageFilter, MessagePart};

use crate::redact::comparisons::needs_original;
use crate::required::RequiredName;

const PATH_REMEDY: &str = "change the filter, or allow that path and drop any rule that removes or replaces it. In a \
    list, write [*] for an item. For a whole record or list, add .** or allow a leaf in it";

/// A filter that may read what a redaction hides.
pub(super) struct HiddenRead {
    pub(super) text: Reason,
    /// Whether that is known, because the filter is built in.
    pub(super) is_certain: bool,
    /// Whether the value is hashed or masked, and not gone.
    pub(super) is_masked: bool,
}

/// Takes the steps of a chain that are called, each with its required binding. Blocks.
pub(super) fn find<'a>(
    steps: impl Iterator<Item = (&'a Arc<ConfiguredExtension>, Option<&'a RequiredName>)>,
) -> Vec<HiddenRead> {
    let (mut lists, mut found) = (Vec::<(&Arc<ConfiguredExtension>, &RequiredName)>::new(), Vec::new());
    for (step, required) in steps {
        match (step.is_transform(), required) {
            (true, Some(name)) if step.is_built_in() => lists.push((step, name)),
            // It may put anything in their place.
            (true, _) => lists.clear(),
            (false, _) => {
                found.extend(lists.iter().find_map(|(list, name)| {
                    let redaction = list.filter().ok()?;
                    let checks = [check_allow_list, check_rules, check_comparisons];
                    checks.iter().find_map(|check| check(step, &*redaction, name))
                }));
            }
        }
    }
    found
}

/// Finds what a built-in filter reads after a rule has removed or replaced it.
fn check_rules(
    filter: &Arc<ConfiguredExtension>,
    redaction: &dyn MessageFilter,
    name: &RequiredName,
) -> Option<HiddenRead> {
    if !filter.is_built_in() {
        return None;
    }
    let property = filter.reads().iter().find_map(|field| match field {
        Field::Property(name) | Field::Number(name)
            if redaction.erases(MessagePart::Property(Some(name))) =>
        {
            Some(format!("the property {name:?}, which"))
        }
        Field::Properties if redaction.erases(MessagePart::Property(None)) => {
            Some("all properties, including one that".to_owned())
        }
        _ => None,
    });
    let part = property.or_else(|| {
        let read =
            payload_reads(filter).into_iter().find(|read| redaction.erases(MessagePart::Payload(read)))?;
        Some(match read.path.is_empty() {
            true => "the whole payload, with a field that".to_owned(),
            false => format!("{read} in the payload, all or part of which"),
        })
    })?;
    let text = reason!(
        "{} reads {part} a rule of {} removes or replaces, so it could reject wanted messages; change the filter or \
         the rule, or exempt the role",
        filter.class(),
        Remedy::RequiredBinding(name.to_string())
    );
    Some(HiddenRead { text, is_certain: true, is_masked: false })
}

/// Finds a hashed or masked value that a built-in filter treats as the original.
fn check_comparisons(
    filter: &Arc<ConfiguredExtension>,
    redaction: &dyn MessageFilter,
    name: &RequiredName,
) -> Option<HiddenRead> {
    let comparisons = filter.is_built_in().then(|| filter.filter().ok())??.comparisons();
    let (part, _) = comparisons.iter().find(|(part, comparison)| {
        redaction.action_on(part).is_some_and(|action| needs_original(&action, comparison))
    })?;
    let part = match part {
        ComparedPart::Payload(read) => format!("{read} in the payload"),
        ComparedPart::Property(name) => format!("the property {name:?}"),
    };
    let text = reason!(
        "{} compares {part} with an original value, but a rule of {} hashes or masks it first, so it could reject wanted \
         messages; change the filter or the rule, or exempt the role",
        filter.class(),
        Remedy::RequiredBinding(name.to_string())
    );
    Some(HiddenRead { text, is_certain: true, is_masked: true })
}

fn check_allow_list(
    filter: &Arc<ConfiguredExtension>,
    list: &dyn MessageFilter,
    name: &RequiredName,
) -> Option<HiddenRead> {
    let describe = |class: &ClassName, part: String, remedy: &str| HiddenRead {
        text: reason!(
            "{class} {part} the allow list of {} hides, so it could reject every message; {remedy}",
            Remedy::RequiredBinding(name.to_string())
        ),
        is_certain: filter.is_built_in(),
        is_masked: false,
    };
    let whole = PayloadRead { path: Vec::new(), extent: ReadExtent::Whole };
    let reads_payload = filter.reads().contains(&Field::Payload) && list.hides(MessagePart::Payload(&whole));
    for field in filter.reads().iter() {
        let (part, remedy) = match field {
            Field::Property(name) | Field::Number(name) if list.hides(MessagePart::Property(Some(name))) => (
                format!("reads the property {name:?}, which"),
                "add it to allow-properties and drop any rule that removes or replaces it, or change the filter",
            ),
            Field::Properties if list.hides(MessagePart::Property(None)) => (
                "reads all properties, including those that".to_owned(),
                "check that it needs only allowed ones",
            ),
            Field::Payload if reads_payload && filter.is_built_in() => {
                let reads = filter.filter().ok()?.payload_reads();
                // The path to a loop's deepest read also shows the list.
                let hidden = reads.iter().filter(|read| list.hides(MessagePart::Payload(read)));
                let Some(read) = hidden.rev().max_by_key(|read| read.path.len()) else { continue };
                let path = match read.extent {
                    ReadExtent::Size if !read.path.is_empty() => format!("{read}.**"),
                    _ => read.to_string(),
                };
                (format!("reads {path} in the payload, which"), PATH_REMEDY)
            }
            Field::Payload if reads_payload => (
                "reads the payload, and may need a field that".to_owned(),
                "check that it needs only allowed ones",
            ),
            _ => continue,
        };
        return Some(describe(filter.class(), part, remedy));
    }
    None
}

/// Returns the parts of the payload that a filter may read.
pub(crate) fn payload_reads(filter: &Arc<ConfiguredExtension>) -> Vec<PayloadRead> {
    if !filter.reads().contains(&Field::Payload) {
        return Vec::new();
    }
    let known = filter.is_built_in().then(|| filter.filter().ok()).flatten().map(|it| it.payload_reads());
    known.unwrap_or_else(|| vec![PayloadRead { path: Vec::new(), extent: ReadExtent::Whole }])
}

/// Returns why a reject may be wrong, if the filter `reads` the top-level field of an allowed path that is hidden.
pub(crate) fn misread(path: &str, reads: &[PayloadRead]) -> Option<String> {
    let field = path.split(['.', '[']).next().unwrap_or_default().to_lowercase();
    let is_read = |read: &PayloadRead| match read.path.first() {
        Some(Some(name)) if !field.is_empty() => name.to_lowercase() == field,
        _ => true,
    };
    reads.iter().any(is_read).then(|| {
        format!(
            "it rejected a message in which {path} is hidden, because that allowed path names a record or a list; allow \
             its leaves, or {path}.**"
        )
    })
}
