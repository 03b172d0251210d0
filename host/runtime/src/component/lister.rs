//! Topic lister backed by a component.

use std::sync::Arc;

use wasmtime::component::{Resource, TypedFunc};
use weir_types::{CallFailure, CallFailureKind, ListRequest, TopicLister, TopicSet, Topics};

use super::Guest;
use super::code::{ComponentCode, InstanceSource};
use super::instance_state::GuestSet;
use crate::guest_log::truncate_reason;

pub(super) type AnswerFunc = TypedFunc<(String,), (Result<Resource<GuestSet>, String>,)>;

pub(super) struct ComponentLister {
    guest: Guest,
    answer: AnswerFunc,
    source: InstanceSource,
}

impl ComponentLister {
    pub(super) fn new(code: &Arc<ComponentCode>, config: &str) -> Result<Self, CallFailure> {
        let (mut guest, source, _) = code.configured(config)?;
        let Some(answer) = &source.linked.exports.answer else {
            return Err(CallFailure::new(
                CallFailureKind::Error,
                format!("{} is not a lister", code.class()),
            ));
        };
        let answer = guest.function(answer, "answer")?;
        Ok(Self { guest, answer, source })
    }
}

impl TopicLister for ComponentLister {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        if self.source.is_superseded()
            && let Some(optimized) = self.source.tier_up(Self::new)
        {
            *self = optimized;
        }

        let request = serde_json::to_string(request).map_err(|error| {
            CallFailure::new(CallFailureKind::Error, format!("cannot serialize the listing request: {error}"))
        })?;
        let sets = &mut self.guest.store.data_mut().sets;
        sets.topics = Some(topics.clone());
        sets.call_id += 1;
        let answer = self.guest.call(&self.answer, (request,), self.source.code.limits().deadline);
        let state = self.guest.store.data_mut();
        state.sets.topics = None;
        let set =
            answer?.0.map_err(|reason| CallFailure::new(CallFailureKind::Error, truncate_reason(&reason)))?;
        let set = state.drop_set(set).map_err(|error| {
            CallFailure::new(
                CallFailureKind::InvalidResponse,
                format!("the lister returned an invalid topic set: {error}"),
            )
        })?;
        if set.call_id != state.sets.call_id {
            return Err(CallFailure::new(
                CallFailureKind::InvalidResponse,
                "the lister returned a topic set from an earlier call",
            ));
        }
        Ok(set.topics)
    }
}
