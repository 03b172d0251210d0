//! The search for the messages that return to one subscription. It changes nothing.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_broker::MAX_QUARANTINE_PAGE;
use weir_filter::Spans;
use weir_inspect::{Positions, Search, Start, ToolError};
use weir_plan::recovery::{Former, Period};
use weir_pulsar_gateway::Origin;
use weir_types::{MessagePosition, Position, TopicName};

use crate::Admin;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::ApiResult;

/// Time for which one request searches. The command line waits five minutes.
pub(super) const SEARCH_TIMEOUT: Duration = Duration::from_secs(200);

/// Maximum number of spans in all recoveries together. They take about 4 MB of each generation.
pub(super) const MAX_SPANS: usize = 100_000;

/// A quarantined message.
#[derive(Clone)]
pub(super) struct Quarantined {
    pub(super) partition: TopicName,
    pub(super) origin: Origin,
    /// On a gateway, the position of one of its dead letters.
    pub(super) letter: Option<Position>,
}

/// The messages that are to return.
pub(super) enum Wanted {
    /// Those that former chains have not delivered.
    Rollback(Vec<Period>, Arc<Former>),
    Release(Vec<Quarantined>),
}

/// The result of a search.
pub(super) struct Found {
    /// The base topic.
    pub(super) topic: TopicName,
    pub(super) subscription: String,
    /// The partitions whose cursors have to move, each with the messages that must not be skipped.
    pub(super) missed: BTreeMap<TopicName, Spans>,
    /// What those partitions had at the time.
    pub(super) positions: BTreeMap<TopicName, Positions>,
    /// The quarantined messages among them.
    pub(super) quarantined: Vec<Quarantined>,
    /// Whether their dead letters stay, because the messages may not arrive.
    pub(super) keeps_letters: bool,
    /// See [`weir_inspect::Missed`].
    pub(super) messages: u64,
    pub(super) doubtful: u64,
    pub(super) doubt: Option<String>,
}

/// Returns the quarantined messages of a subscription, except those that a recovery is already returning.
pub(super) async fn quarantined(admin: &Admin, topic: &TopicName, name: &str) -> ApiResult<Vec<Quarantined>> {
    let mut all = Vec::new();
    if let Some(gateway) = admin.backend().gateway() {
        let running = admin.bindings.recovery(&topic.base(), name);
        for (partition, origin, letter) in gateway.dead_letters(topic, name).await? {
            if running.as_ref().is_none_or(|it| it.letters.has_whole(letter) != Some(true)) {
                all.push(Quarantined { partition, origin, letter: Some(letter) });
            }
        }
    } else if let Some(broker) = admin.backend().embedded() {
        for partition in admin.backend().partitions(topic).await? {
            let (stored, mut after) = (broker.topic(&partition, false).await?, None);
            while stored.subscriptions().iter().any(|it| it == name) {
                let rows = stored.quarantined(name, after, MAX_QUARANTINE_PAGE).await?;
                let Some(last) = rows.last() else { break };
                after = Some(last.location);
                all.extend(rows.iter().map(|row| Quarantined {
                    partition: partition.clone(),
                    origin: (row.location.position, Some(row.location.index)),
                    letter: None,
                }));
            }
        }
    }
    Ok(all)
}

/// Returns those of `quarantined` that are in one partition.
pub(super) fn spans_in(quarantined: &[Quarantined], partition: &TopicName) -> Spans {
    Spans::of_messages(quarantined.iter().filter(|it| it.partition == *partition).map(|it| it.origin))
}

/// Reads the cursor of a subscription in one partition.
pub(super) async fn positions(
    admin: &Admin,
    partition: &TopicName,
    name: &String,
) -> Result<Positions, ToolError> {
    let positions = admin.backend().positions(partition, from_ref(name)).await?;
    match positions.backlogs.contains_key(name) {
        true => Ok(positions),
        false => Err(ToolError::SubscriptionNotFound(name.clone())),
    }
}

pub(super) async fn search(
    access: &Access,
    topic: TopicName,
    subscription: String,
    wanted: Wanted,
    deadline: Instant,
) -> ApiResult<Found> {
    access.peer.activity.enter("searching for the messages that are to return");
    let admin = &access.admin;
    let (quarantined, parts, former) = match wanted {
        Wanted::Rollback(periods, former) => {
            let parts = periods.into_iter().map(|it| (it.partition.clone(), (it.entries.start, Some(it))));
            (quarantined(admin, &topic, &subscription).await?, BTreeMap::from_iter(parts), Some(former))
        }
        Wanted::Release(mut messages) => {
            // The last one of a partition stays in the map.
            messages.sort_by_key(|it| std::cmp::Reverse(it.origin));
            let parts = messages.iter().map(|it| (it.partition.clone(), (it.origin.0, None))).collect();
            (messages, parts, None)
        }
    };
    let mut found = Found {
        topic,
        subscription,
        missed: BTreeMap::new(),
        positions: BTreeMap::new(),
        quarantined: Vec::new(),
        keeps_letters: false,
        messages: 0,
        doubtful: 0,
        doubt: None,
    };
    for (partition, (start, period)) in parts {
        let name = found.subscription.clone();
        let now = positions(admin, &partition, &name).await?;
        let running = admin.bindings.recovery(&partition, &name);
        let skipped = running.as_ref().and_then(|it| it.partitions.get(&partition)).map(|it| &it.skipped);
        let wanted = spans_in(&quarantined, &partition);
        let unseen = period.as_ref().map(|it| it.unseen.without(&wanted)).unwrap_or_default();
        let acknowledged =
            now.acknowledged[&name].union(skipped.unwrap_or(&Spans::default())).without(&unseen);
        let replay = admin.backend().replay(&partition, Some(&name), Start::At(start)).await?;
        let (instance, former) = (admin.instance(), former.clone());
        let find = move |_: &_| {
            let judges = former.zip(period).map(|(former, period)| former.judges(&instance, &period, &name));
            replay.find_missed(Search {
                judges: judges.transpose()?,
                quarantined: &wanted,
                acknowledged: &acknowledged,
                deadline,
                max_spans: MAX_SPANS,
            })
        };
        let mut missed = blocking(admin, find).await??;
        missed.spans = missed.spans.without(&unseen);
        found.messages += missed.messages;
        found.doubtful += missed.doubtful;
        found.doubt = found.doubt.or(missed.doubt);
        if missed.spans.start().is_some_and(|first| now.first_from(first).is_some()) {
            let is_stored = |it: &&Quarantined| {
                let (position, index) = it.origin;
                it.partition == partition
                    && missed.spans.contains(MessagePosition { position, index: index.unwrap_or(0) })
            };
            found.quarantined.extend(quarantined.iter().filter(is_stored).cloned());
            found.missed.insert(partition.clone(), missed.spans);
            found.positions.insert(partition, now);
        }
    }
    Ok(found)
}
