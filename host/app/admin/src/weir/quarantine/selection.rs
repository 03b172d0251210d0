//! The quarantined messages that a release or a drop changes.
//!
//! Their revision is `TIME-DIGEST`: when the last of them was quarantined, and a digest of them all. It selects the messages
//! up to that time, so that a filter which goes on failing does not prevent the change.

use weir_model::QuarantineSummary;
use weir_model::route::Expect;
use weir_registry::digest_of;
use weir_types::TopicName;

use super::{ListParams, MessageId};
use crate::Admin;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;
use crate::http::extractors::{parse, parse_optional};

/// Number of messages at which a count stops. A gateway cannot read many more for one request.
const MAX_COUNTED: usize = 50_000;

/// Some quarantined messages of a subscription.
pub(crate) struct Selection {
    pub(super) topic: TopicName,
    pub(super) subscription: String,
    pub(super) messages: Selected,
}

pub(super) enum Selected {
    All,
    /// One message, or those of one batch.
    Message(MessageId),
    Listed(Vec<MessageId>),
}

impl Selection {
    pub(super) fn new(
        topic: &str,
        subscription: String,
        message: Option<&str>,
        all: bool,
    ) -> ApiResult<Self> {
        let topic = parse("topic", topic)?;
        let messages = match (parse_optional("message", message)?, all) {
            (Some(_), true) => {
                return Err(ApiError::bad_request("message and all=true are mutually exclusive"));
            }
            (None, false) => return Err(ApiError::bad_request("either message or all=true is required")),
            (message, _) => message.map_or(Selected::All, Selected::Message),
        };
        Ok(Self { topic, subscription, messages })
    }

    pub(super) async fn summary(&self, admin: &Admin) -> ApiResult<QuarantineSummary> {
        let present = self.read(admin).await?;
        let more = present.len() == MAX_COUNTED;
        Ok(QuarantineSummary { messages: present.len() as u64, more, revision: revision(&present) })
    }

    /// Narrows the selection to the messages that the caller has seen, and fails if any of them has gone.
    pub(super) async fn narrow(self, admin: &Admin, expect: &Expect) -> ApiResult<Self> {
        let Some(expected) = expect else { return Ok(self) };
        let until = expected.split_once('-').and_then(|(time, _)| time.parse().ok()).unwrap_or(u64::MAX);
        let mut seen = self.read(admin).await?;
        seen.retain(|(time, _)| *time <= until);
        expect::check(expect, format!("the quarantine of {}", self.subscription), &revision(&seen))?;
        Ok(Self { messages: Selected::Listed(seen.into_iter().map(|(_, id)| id).collect()), ..self })
    }

    /// Returns the first selected messages that have not been released, each with the time of its quarantine.
    async fn read(&self, admin: &Admin) -> ApiResult<Vec<(u64, MessageId)>> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let params = ListParams {
                topic: self.topic.clone(),
                subscription: Some(self.subscription.clone()),
                after,
            };
            let page = admin.backend().quarantine().list(params, MAX_COUNTED - found.len()).await?;
            for row in page.messages.iter().filter(|row| !row.released) {
                let id: MessageId = row.id.parse().map_err(ApiError::internal)?;
                if !matches!(&self.messages, Selected::Message(wanted) if !wanted.covers(&id)) {
                    found.push((row.quarantined_at, id));
                }
            }
            let limit = if matches!(self.messages, Selected::Message(_)) { 1 } else { MAX_COUNTED };
            let Some(next) = page.next.filter(|_| found.len() < limit) else { return Ok(found) };
            after = Some(next.parse().map_err(ApiError::internal)?);
        }
    }
}

fn revision(messages: &[(u64, MessageId)]) -> String {
    let newest = messages.iter().map(|(time, _)| *time).max().unwrap_or(0);
    let list = String::from_iter(messages.iter().map(|(time, id)| format!("{time} {id}\n")));
    format!("{newest}-{:.16}", digest_of(list.as_bytes()))
}
