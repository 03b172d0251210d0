//! One quarantined message, restored from its dead letters. The topic need not store the original any more.

use std::collections::BTreeMap;

use weir_inspect::{Replay, ToolError};
use weir_model::QuarantinedMessage;
use weir_types::position::next;
use weir_types::{StoredEntry, TopicName};
use weir_wire::pulsar::entry::is_damaged;

use super::not_quarantined;
use super::release::Assembly;
use crate::cluster::side_producer::EntryParts;
use crate::delivery::dead_letter::{original_of, parts_of};
use crate::tools::backlog::{Backlog, Letter, Origin};
use crate::{Gateway, LetterSelection};

/// Maximum number of ids in an error message.
const MAX_SUGGESTED_IDS: usize = 100;

impl Gateway {
    /// Returns a quarantined message as it was published. Unless it is damaged, lacks chunks or has a doubtful schema, also
    /// returns a replay that has only this message.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read, or unless exactly one quarantined message matches.
    pub async fn quarantined_message(
        &self,
        topic: &TopicName,
        subscription: &str,
        message: Origin,
    ) -> Result<(QuarantinedMessage, Option<Replay>), ToolError> {
        self.run_tool(Box::pin(async {
            let mut backlog = Backlog::open(self, topic, subscription).await?;
            let Some(letter) = find(&mut backlog, message).await? else {
                backlog.ensure_complete()?;
                return Err(not_quarantined(topic, subscription, message));
            };
            let (mut replay, mut registered) = (None, None);
            if letter.schema_version().is_some() {
                registered = self.schemas.first_registration(topic).await?;
            }
            if !letter.is_damaged()
                && !letter.has_doubtful_schema()
                && !letter.predates_schemas(registered)
                && let Some(parts) = assemble(&mut backlog, &letter).await?
            {
                let context = self.tool_context(&TopicName::new(&letter.record.topic)?, None, false).await?;
                let first = letter.origin.0;
                let positions = std::iter::successors(Some(first), |position| Some(next(*position)));
                let restore =
                    |(position, parts)| StoredEntry { position, messages: 1, bytes: original_of(parts) };
                let entries = Vec::from_iter(positions.zip(parts).map(restore));
                replay = Some(self.evaluator().replay(context, entries, Some(first)));
            }
            // A new checksum would hide that the letter itself is damaged.
            let bytes = &letter.entry.bytes;
            let original = if is_damaged(bytes) { bytes.clone() } else { original_of(parts_of(bytes)) };
            let view = weir_pulsar_common::view_message(&original, 0, self.limits.max_message_size.bytes());
            let shown = QuarantinedMessage {
                quarantined: letter.record,
                missing: view.as_ref().err().cloned(),
                message: view.ok(),
                ..QuarantinedMessage::default()
            };
            Ok((shown, replay))
        }))
        .await
    }
}

/// Returns the first letter of the only message that matches.
async fn find(backlog: &mut Backlog<'_>, message: Origin) -> Result<Option<Letter>, ToolError> {
    let (mut found, mut ids) = (None, BTreeMap::new());
    while let Some(letter) = backlog.next().await? {
        if letter.is_first && letter.is_in(&LetterSelection::Message(message)) {
            let is_exact = message.1.is_some() || letter.origin.1.is_none();
            ids.insert(letter.origin, letter.record.id.clone());
            found = Some(letter);
            if is_exact || ids.len() == MAX_SUGGESTED_IDS {
                break;
            }
        }
    }
    if ids.len() > 1 {
        return Err(ToolError::Invalid(format!(
            "several messages of that entry are quarantined; specify one of: {}",
            Vec::from_iter(ids.into_values()).join(", ")
        )));
    }
    Ok(found)
}

/// Returns the entries of a letter's message. The rest of the backlog has any further chunks.
async fn assemble(backlog: &mut Backlog<'_>, first: &Letter) -> Result<Option<Vec<EntryParts>>, ToolError> {
    let mut assembly = Assembly::default();
    let mut parts = assembly.add(first);
    while parts.is_none()
        && let Some(letter) = backlog.next().await?
    {
        if letter.origin == first.origin {
            parts = assembly.add(&letter);
        }
    }
    Ok(parts)
}
