//! Topic lister backed by a component.

use std::sync::Arc;

use wasmtime::component::{Resource, TypedFunc};
use weir_types::{CallFailure, Kind, ListRequest, TopicLister, TopicSet, Topics};

use super::code::{ComponentCode, InstanceSource};
use super::instance_state::GuestSet;
use super::tracing_run::{self, Purpose};
use super::{Guest, failure};
use crate::artifact::calls::{invalid_response, invalid_set, request_json, returned_error, wrong_kind};

pub(super) type AnswerFunc = TypedFunc<(String,), (Result<Resource<GuestSet>, String>,)>;

/// An instance that is created again after it has reached a memory limit.
pub(super) struct ComponentLister {
    guest: Option<ListerGuest>,
    code: Arc<ComponentCode>,
    config: String,
}

impl ComponentLister {
    pub(super) fn new(code: &Arc<ComponentCode>, config: &str) -> Result<Self, CallFailure> {
        let guest = Some(ListerGuest::new(code, config, Purpose::Evaluation)?);
        Ok(Self { guest, code: Arc::clone(code), config: config.to_owned() })
    }
}

impl TopicLister for ComponentLister {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        let create = |purpose| ListerGuest::new(&self.code, &self.config, purpose);
        let mut guest = self.guest.take().map_or_else(|| create(Purpose::Evaluation), Ok)?;
        let was_used = guest.guest.spare.is_used();
        let mut result = guest.answer(request, topics);
        if let Some(denial) = guest.guest.denial() {
            return Err(failure::after_denial(denial, result.err(), false));
        }
        self.guest = Some(guest);
        // A used instance's failure is followed by a call to a new one.
        if let Err(failure) = &mut result
            && !was_used
        {
            tracing_run::locate(failure, || create(Purpose::Tracing).ok()?.answer(request, topics).err());
        }
        result
    }
}

struct ListerGuest {
    guest: Guest,
    answer: AnswerFunc,
    source: InstanceSource,
}

impl ListerGuest {
    fn new(code: &Arc<ComponentCode>, config: &str, purpose: Purpose) -> Result<Self, CallFailure> {
        let (mut guest, source, _) = code.configured(config, purpose)?;
        let answer = source.linked.exports.answer.ok_or_else(|| wrong_kind(code.class(), Kind::Lister))?;
        let answer = guest.function(&answer, "answer")?;
        Ok(Self { guest, answer, source })
    }

    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        if self.source.is_superseded()
            && let Some(optimized) =
                self.source.tier_up(|code, config| Self::new(code, config, Purpose::Evaluation))
        {
            *self = optimized;
        }

        let sets = &mut self.guest.store.data_mut().sets;
        sets.namespace = Some(request.namespace.clone());
        let json = request_json(request)?;
        sets.topics = Some(topics.clone());
        sets.call_id += 1;
        let deadline = self.source.code.settings.limits.deadline;
        let answer = self.guest.serve(&self.source, &self.answer, (json,), deadline, Some(request));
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
