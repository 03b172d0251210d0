//! Notes of the rewinds and recoveries that have succeeded, so that a request which repeats one can be told apart.

use std::io;
use std::time::SystemTime;

use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;
use weir_model::{Recovery, Rewind, timestamp};
use weir_types::TopicName;

use super::controls::SubscriptionId;
use super::survey::CONCURRENT_REQUESTS;
use crate::context::Instance;
use crate::error::{PlanError, PlanResult};

/// The group of the notes with the time of each subscription's last move.
const MOVES: &str = "moves";

/// The group of the notes with the time from which the last rollback of a binding, a class or a table has been active.
const RESTORED: &str = "restored";

/// The group of the notes with each subscription's last [`Recovered`].
const RECOVERED: &str = "recovered";

/// A recovery that has left nothing to do. This is a stored format.
#[derive(Serialize, Deserialize)]
struct Recovered {
    began: u64,
    mistake_time: Option<u64>,
    position: String,
}

fn key(SubscriptionId { topic, name }: &SubscriptionId) -> String {
    format!("{topic}\n{name}")
}

fn key_of(Rewind { topic, subscription, .. }: &Rewind) -> String {
    format!("{topic}\n{subscription}")
}

async fn read<T: DeserializeOwned>(
    instance: &Instance,
    group: &'static str,
    key: String,
) -> io::Result<Option<T>> {
    let log = instance.audit.clone();
    let json = instance.with_store(move |_| log.note(group, &key)).await?;
    Ok(json.map(|json| serde_json::from_slice(&json)).transpose()?)
}

async fn write(
    instance: &Instance,
    group: &'static str,
    notes: Vec<(String, impl Serialize + Send + Sync + 'static)>,
) {
    let log = instance.audit.clone();
    let write = instance.with_store(move |store| {
        store.each(&notes, |(key, note)| log.set_note(group, key, Some(&serde_json::to_vec(note)?)))
    });
    if let Err(error) = write.await {
        warn!(%error, "cannot record a rewind or a rollback, so a repeated request may deliver messages twice");
    }
}

/// Returns when weir has last rewound or recovered a subscription, in milliseconds since the Unix epoch, or 0.
pub async fn last_move(instance: &Instance, topic: &TopicName, name: &str) -> PlanResult<u64> {
    let time = read(instance, MOVES, key(&SubscriptionId::new(topic, name))).await;
    time.map(Option::unwrap_or_default)
        .map_err(|error| PlanError::unavailable(format!("cannot read the subscription's last move: {error}")))
}

/// Records that a subscription has just been moved.
pub async fn record_move(instance: &Instance, topic: &TopicName, name: &str) {
    record_moves(instance, [&SubscriptionId::new(topic, name)]).await;
}

pub(super) async fn record_moves(instance: &Instance, moved: impl IntoIterator<Item = &SubscriptionId>) {
    let now = timestamp(SystemTime::now());
    write(instance, MOVES, moved.into_iter().map(|it| (key(it), now)).collect()).await;
}

/// Records the recoveries, each of all partitions of its topic, that have left nothing to do. A warning can mean that a
/// partition was not read, or that the filters still reject the messages.
pub(super) async fn record_recovered(instance: &Instance, began: u64, recovery: &Recovery) {
    if !recovery.warnings.is_empty() || !recovery.commands.is_empty() {
        return;
    }
    let complete = recovery.rewinds.iter().filter(|it| it.rewound && !it.busy && it.problem.is_none());
    let note =
        |it: &Rewind| Recovered { began, mistake_time: it.mistake_time, position: it.position.clone() };
    let new = complete.filter(|it| !it.position.is_empty());
    write(instance, RECOVERED, new.map(|it| (key_of(it), note(it))).collect()).await;
}

/// Marks the rewinds that have been carried out since a rollback, or takes note of the rollback if it is new. An earlier
/// recovery does not count, because the wrong state can have rejected its messages again.
///
/// A mark never prevents a recovery, because the messages can have expired or been rejected since.
///
/// `unchanged_since` is when the restored version was replaced, if an earlier request has restored it.
pub(super) async fn mark_recovered(
    instance: &Instance,
    subject: String,
    unchanged_since: Option<u64>,
    rewinds: &mut [Rewind],
) {
    let restored = read(instance, RESTORED, subject.clone()).await.ok().flatten();
    let Some(restored) = restored.filter(|time: &u64| unchanged_since.is_some_and(|since| *time > since))
    else {
        return write(instance, RESTORED, vec![(subject, timestamp(SystemTime::now()))]).await;
    };
    let reads = Vec::from_iter(rewinds.iter().map(|it| read::<Recovered>(instance, RECOVERED, key_of(it))));
    let notes: Vec<_> = stream::iter(reads).buffered(CONCURRENT_REQUESTS).collect().await;
    for (rewind, note) in rewinds.iter_mut().zip(notes) {
        // A partition that the note lacks had no messages then.
        if let Ok(Some(note)) = note
            && note.began >= restored
            && note.mistake_time == rewind.mistake_time
            && note.position.split(',').all(|id| rewind.position.split(',').any(|other| other == id))
        {
            rewind.recovered_at = Some(note.began);
        }
    }
}
