//! Likely mistakes in a binding, from the topic's schema and its recent messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::IgnoredAny;
use weir_filter::{Pinned, StepVerdict};
use weir_inspect::{ReplayBatch, ToolError};
use weir_schema::decode::Format;
use weir_types::{Cell, Field, TopicName};

use super::{Evaluated, tally};
use crate::Shared;
use crate::http::errors::ApiResult;
use crate::weir::extensions::blocking;
use crate::weir::recent::{Item, with_view};

/// Maximum number of a pattern's topics whose schema is checked.
const MAX_SCHEMA_TOPICS: usize = 10;

/// Returns what the filters find when they compare themselves with the latest schema of each topic.
pub(super) async fn schema_warnings(
    admin: &Shared,
    topics: &[TopicName],
    chain: &Pinned,
) -> ApiResult<Vec<String>> {
    let topics: BTreeSet<TopicName> = topics.iter().map(TopicName::base).collect();
    let sources =
        topics.into_iter().take(MAX_SCHEMA_TOPICS).map(|topic| (topic, admin.backend().schema_source()));
    let (sources, chain) = (Vec::from_iter(sources), chain.clone());
    blocking(admin, move |_| {
        // These warnings hold for every topic.
        let general = chain.warnings(Format::schemaless());
        let mut warnings = general.clone();
        for (topic, source) in sources.iter().filter(|_| chain.reads().contains(&Field::Encoding)) {
            let prefix = if sources.len() > 1 { format!("{topic}: ") } else { String::new() };
            match source.latest(topic) {
                Ok(spec) => {
                    let found =
                        chain.warnings(&Format::cached(spec)).into_iter().filter(|it| !general.contains(it));
                    warnings.extend(found.map(|warning| format!("{prefix}{warning}")));
                }
                Err(reason) => {
                    return [warnings, vec![format!("the schema could not be checked: {reason}")]].concat();
                }
            }
        }
        warnings
    })
    .await
}

/// Warns if the filters reject or fail every message, or the transforms change none.
pub(super) fn verdict_warning(chain: &Pinned, messages: &[Evaluated]) -> Option<String> {
    let outcomes = || messages.iter().filter_map(Evaluated::outcome);
    let counts = tally(outcomes());
    // A dry run has no consumer, and the command line reports a class that is missing.
    let is_telling = chain.paused().is_none()
        && chain.versions().iter().all(|version| version.identity.is_some())
        && !chain.reads().iter().any(Field::is_consumer_field);
    if is_telling && counts.accepted > 0 && chain.transforms() && !messages.iter().any(|it| it.is_changed) {
        return Some(format!(
            "the binding changes none of the recent messages ({}); check it with weir try",
            counts.messages
        ));
    }
    if !is_telling || counts.messages == 0 || counts.rejected + counts.failed < counts.messages {
        return None;
    }
    let all = format!("all of the recent messages ({})", counts.messages);
    Some(match outcomes().filter_map(StepVerdict::failure).next_back() {
        None => format!("the binding rejects {all}"),
        Some(reason) if counts.rejected == 0 => {
            format!("the binding fails on {all}; the last failure: {reason}")
        }
        Some(reason) => format!("the binding rejects or fails on {all}; the last failure: {reason}"),
    })
}

/// Where a message has a name that a filter reads as a property, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Missing,
    InPayload,
    InProperties,
}

pub(super) fn properties_read(chain: &Pinned) -> BTreeSet<Arc<str>> {
    let name = |field: &Field| match field {
        Field::Property(name) | Field::Number(name) => Some(Arc::clone(name)),
        _ => None,
    };
    chain.reads().iter().filter_map(name).collect()
}

/// Returns the presence of each name in each message.
pub(super) fn find_properties(
    names: &BTreeSet<Arc<str>>,
    batch: &ReplayBatch,
) -> Result<Vec<Item<Vec<Presence>>>, ToolError> {
    let fields = names.iter().cloned().map(Field::Property).chain([Field::Payload]).collect();
    with_view(batch, &fields, |view| {
        let item = |row| {
            let payload = std::cell::LazyCell::new(|| {
                serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(view.payload(row)?).ok()
            });
            let presence = names.iter().enumerate().map(|(column, name)| match view.cell(row, column) {
                Cell::Missing if payload.iter().any(|json| json.contains_key(&**name)) => Presence::InPayload,
                Cell::Missing => Presence::Missing,
                _ => Presence::InProperties,
            });
            Item { row, bytes: names.len(), value: presence.collect() }
        };
        (0..).take(view.len()).map(item).collect()
    })
}

pub(super) fn property_warnings(chain: &Pinned, messages: &[Vec<Presence>]) -> Vec<String> {
    let warning = |(column, name): (usize, Arc<str>)| {
        let is_identifier = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
        let access = if is_identifier { format!("payload.{name}") } else { format!("payload[{name:?}]") };
        let hint = match messages.iter().map(|presence| presence[column]).max()? {
            Presence::InProperties => return None,
            Presence::InPayload => {
                format!("; their JSON payloads have such a field, which weir.Cel (--cel) reads as {access}")
            }
            Presence::Missing => String::new(),
        };
        let count = messages.len();
        Some(format!(
            "a filter reads the property {name:?}, but none of the recent messages ({count}) has it{hint}"
        ))
    };
    properties_read(chain).into_iter().enumerate().filter_map(warning).collect()
}
