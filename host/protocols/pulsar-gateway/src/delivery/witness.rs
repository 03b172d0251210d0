//! The search for a witness: a later entry for which failing filters give a verdict.
//!
//! It shows that the messages at the cursor are at fault and the filters are not. The consumer's own entries cannot
//! show that if the run of bad messages is longer than what the gateway holds, so a reader looks further on. If
//! the broker refuses one, the consumer holds more.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_filter::Chain;
use weir_pipeline::{EntryDecoder as _, EvaluationPurpose, FollowingChunks};
use weir_pulsar_common::RequestError;
use weir_types::{Position, position};

use super::evaluation::Evaluator;
use super::queue::{Evaluated, Received, Tasks, Witness, Work};
use crate::cluster::credentials::Credentials;
use crate::cluster::reader::Reader;
use crate::cluster::unavailable;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for which one search tries entries. The next continues where it ended.
const TIME_SLICE: Duration = Duration::from_secs(1);

/// The result of a search.
pub(crate) struct Found {
    /// The latest entry that got a verdict.
    pub(crate) witness: Option<Witness>,
    /// The start of the next search.
    pub(crate) next: Position,
}

/// The reason why a search failed.
pub(crate) enum SearchError {
    /// The broker did not let the reader subscribe.
    NoReader(RequestError),
    Other(RequestError),
}

impl From<RequestError> for SearchError {
    fn from(error: RequestError) -> Self {
        Self::Other(error)
    }
}

/// Tries the entries from `start` to `last`: the `held` ones, or if there are none, those that it reads with the
/// client's credentials.
pub(crate) async fn find(
    evaluator: Arc<Evaluator>,
    chain: Arc<Chain>,
    credentials: Credentials,
    (start, last): (Position, Position),
    held: Vec<Received>,
) -> Result<Box<Found>, SearchError> {
    let search = async {
        let Evaluator { gateway, subscription, reads_compacted, .. } = &*evaluator;
        let mut reader = None;
        if held.is_empty() {
            let mut connected = Reader::connect(
                &gateway.cluster,
                &credentials,
                &subscription.topic,
                &subscription.name,
                *reads_compacted,
            )
            .await?;
            connected.start(start, None).await.map_err(SearchError::NoReader)?;
            reader = Some(connected);
        }
        let mut held = held.into_iter();
        let mut witness = None;
        // The chunks read so far of each message whose last chunk is still to come.
        let mut incomplete = HashMap::new();
        let mut next = start;
        let mut deadline = None;
        while next <= last && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let entry = match (&mut reader, held.next()) {
                (Some(reader), _) => reader.next().await?,
                (None, Some(entry)) => entry,
                (None, None) => break,
            };
            // The first entry can take a second: brokers delay a new Failover consumer, and ledgers may be offloaded.
            deadline.get_or_insert_with(|| Instant::now() + TIME_SLICE);
            next = position::next(entry.position());
            let candidate = match gateway.decoder.delivery_metadata(&entry.bytes).chunk {
                None => Witness { entry, chunks: FollowingChunks::None },
                Some(chunk) => {
                    let mut chunks: Vec<_> = incomplete.remove(&chunk.message).unwrap_or_default();
                    chunks.push(entry);
                    if !chunk.is_last {
                        incomplete.insert(chunk.message, chunks);
                        continue;
                    }
                    let others = chunks.drain(1..).map(|chunk| chunk.bytes).collect();
                    Witness { entry: chunks.remove(0), chunks: FollowingChunks::Complete(others) }
                }
            };
            let work = Work {
                purpose: EvaluationPurpose::DryRun,
                tasks: Tasks::Each(Vec::new()),
                probe: Some(candidate.task()),
            };
            match evaluator.search(&chain, work).await {
                Evaluated { pause: Some(pause), .. } => return Err(unavailable(pause.status.reason).into()),
                Evaluated { probe_has_verdict: true, .. } => witness = Some(candidate),
                _ => {}
            }
        }
        let unfinished =
            incomplete.values().map(|chunks| chunks[0].position()).filter(|first| *first > start).min();
        Ok(Box::new(Found { witness, next: unfinished.unwrap_or(next) }))
    };
    tokio::time::timeout(TIMEOUT, search).await.map_err(|_elapsed| unavailable("timed out"))?
}
