//! Topic lister backed by a component.

use std::sync::Arc;

use wasmtime::component::{Resource, TypedFunc};
use weir_types::{CallFailure, Kind, ListRequest, TopicLister, TopicSet, Topics};

use super::Guest;
use super::code::{ComponentCode, InstanceSource};
use super::instance_state::GuestSet;
use crate::artifact::calls::{invalid_response, invalid_set, request_json, returned_error, wrong_kind};

pub(super) type AnswerFunc = TypedFunc<(String,), (Result<Resource<GuestSet>, String>,)>;

pub(super) struct ComponentLister {
    guest: Guest,
    answer: AnswerFunc,
    source: InstanceSource,
}

impl ComponentLister {
    pub(super) fn new(code: &Arc<ComponentCode>, config: &str) -> Result<Self, CallFailure> {
        let (mut guest, source, _) = code.configured(config)?;
        let answer = source.linked.exports.answer.ok_or_else(|| wrong_kind(code.class(), Kind::Lister))?;
        let answer = guest.function(&answer, "answer")?;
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

        let sets = &mut self.guest.store.data_mut().sets;
        sets.namespace = Some(request.namespace.clone());
        let request = request_json(request)?;
        sets.topics = Some(topics.clone());
        sets.call_id += 1;
        let answer = self.guest.call(&self.answer, (request,), self.source.code.settings.limits.deadline);
        let state = self.guest.store.data_mut();
        state.sets.topics = None;
        let set = answer?.0.map_err(|reason| returned_error(&reason))?;
        let set = state.drop_set(set).map_err(invalid_set)?;
        if set.call_id != state.sets.call_id {
            return Err(invalid_response("the lister returned a topic set from an earlier call"));
        }
        Ok(set.topics)
    }
}
