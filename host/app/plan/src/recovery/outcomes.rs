//! Notes of the rewinds and recoveries that have succeeded, so that a request which repeats one can be told apart.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tracing::warn;
use weir_model::{Rewind, timestamp};
use weir_types::TopicName;

use super::controls::SubscriptionId;
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// The group of the notes with the time of each subscription's last move.
const MOVES: &str = "moves";

/// The group of the [`Recovered`] notes, by the key of what was rolled back.
const RECOVERED: &str = "recovered";

fn key(SubscriptionId { topic, name }: &SubscriptionId) -> String {
    format!("{topic}\n{name}")
}

/// Returns when weir has last rewound or recovered a subscription, in milliseconds since the Unix epoch, or 0.
pub async fn last_move(instance: &Instance, topic: &TopicName, name: &str) -> PlanResult<u64> {
    let (log, key) = (instance.audit.clone(), key(&SubscriptionId::new(topic, name)));
    let read = instance.with_store(move |_| match log.note(MOVES, &key)? {
        Some(json) => Ok(serde_json::from_slice(&json)?),
        None => Ok(0),
    });
    read.await
        .map_err(|error| PlanError::unavailable(format!("cannot read the subscription's last move: {error}")))
}

/// Records that a subscription has just been moved.
pub async fn record_move(instance: &Instance, topic: &TopicName, name: &str) {
    record_moves(instance, [&SubscriptionId::new(topic, name)]).await;
}

pub(super) async fn record_moves(instance: &Instance, moved: impl IntoIterator<Item = &SubscriptionId>) {
    let (log, keys) = (instance.audit.clone(), Vec::from_iter(moved.into_iter().map(key)));
    let now = timestamp(SystemTime::now()).to_string();
    let write = instance
        .with_store(move |store| store.each(&keys, |key| log.set_note(MOVES, key, Some(now.as_bytes()))));
    if let Err(error) = write.await {
        warn!(%error, "cannot record that a subscription has moved, so a repeated request would move it again");
    }
}

/// The subscriptions whose messages the last rollback of a binding, a class or a table has returned. This is a stored format.
#[derive(Serialize, Deserialize)]
struct Recovered {
    at: u64,
    /// The topic and the name of each, and the time of the mistake.
    subscriptions: Vec<(String, String, Option<u64>)>,
}

fn identify(rewind: &Rewind) -> (String, String, Option<u64>) {
    (rewind.topic.clone(), rewind.subscription.clone(), rewind.mistake_time)
}

/// Replaces the note of a subject with the rewinds that have left nothing to do.
pub(super) async fn record_recovered(instance: &Instance, subject: String, rewinds: &[Rewind]) {
    let complete = rewinds.iter().filter(|it| it.rewound && !it.busy && it.problem.is_none());
    let note =
        Recovered { at: timestamp(SystemTime::now()), subscriptions: complete.map(identify).collect() };
    let log = instance.audit.clone();
    let write = instance.with_store(move |_| {
        let json = serde_json::to_vec(&note)?;
        log.set_note(RECOVERED, &subject, (!note.subscriptions.is_empty()).then_some(&json))
    });
    if let Err(error) = write.await {
        warn!(%error, "cannot record which subscriptions a rollback has recovered");
    }
}

/// Marks the rewinds that an earlier request for the same rollback has completed. Without its note, none is marked.
pub(super) async fn mark_recovered(instance: &Instance, subject: String, rewinds: &mut [Rewind]) {
    let log = instance.audit.clone();
    let json = instance.with_store(move |_| log.note(RECOVERED, &subject)).await.ok().flatten();
    let Some(note) = json.and_then(|json| serde_json::from_slice::<Recovered>(&json).ok()) else { return };
    for rewind in rewinds.iter_mut().filter(|it| note.subscriptions.contains(&identify(it))) {
        rewind.recovered_at = Some(note.at);
    }
}
