//! The search for a witness: a later entry for which failing filters give a verdict.
//!
//! It shows that the messages at the cursor are at fault and the filters are not. The consumer's own entries cannot
//! show that if the run of bad messages is longer than what the gateway holds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_filter::Chain;
use weir_pipeline::{EntryDecoder as _, EvaluationPurpose, FollowingChunks};
use weir_pulsar_common::RequestError;
use weir_types::Position;

use super::cluster::unavailable;
use super::credentials::Credentials;
use super::evaluation::Evaluator;
use super::queue::{Evaluated, Witness, Work};
use super::reader::Reader;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for which one search tries entries. The next continues where it ended.
const TIME_SLICE: Duration = Duration::from_secs(1);

/// The result of a search.
pub(super) struct Found {
    /// The latest entry that got a verdict.
    pub(super) witness: Option<Witness>,
    /// The start of the next search.
    pub(super) next: Position,
}

/// Tries the entries from `start` to `last`, which it reads with the client's credentials.
pub(super) async fn find(
    evaluator: Arc<Evaluator>,
    chain: Arc<Chain>,
    credentials: Credentials,
    (start, last): (Position, Position),
) -> Result<Box<Found>, RequestError> {
    let search = async {
        let Evaluator { gateway, subscription, reads_compacted, .. } = &*evaluator;
        let (topic, name) = (&subscription.topic, &subscription.name);
        let mut reader =
            Reader::connect(&gateway.cluster, &credentials, topic, name, *reads_compacted).await?;
        reader.start(start, None).await?;
        let (mut witness, mut incomplete, mut next) = (None, HashMap::new(), start);
        let deadline = Instant::now() + TIME_SLICE;
        while next <= last && Instant::now() < deadline {
            let mut entry = reader.next().await?;
            next = Position { entry: entry.position().entry + 1, ..entry.position() };
            entry.detach();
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
            let work =
                Work { purpose: EvaluationPurpose::DryRun, tasks: Vec::new(), probe: Some(candidate.task()) };
            match Arc::clone(&evaluator).run(Some(Arc::clone(&chain)), work).await {
                Evaluated { pause: Some(pause), .. } => return Err(unavailable(pause.reason)),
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
