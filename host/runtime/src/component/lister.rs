//! Topic lister backed by a component, and the host functions for its topic sets.

use std::sync::Arc;

use wasmtime::component::{LinkerInstance, Resource, ResourceTableError, ResourceType, TypedFunc};
use wasmtime::{StoreContextMut, bail};
use weir_types::{CallFailure, CallFailureKind, ListRequest, TopicLister, TopicSet, Topics};

use super::code::{ComponentCode, InstanceSource};
use super::imports::InstanceState;
use super::limits::TOO_MANY_SETS;
use super::{Guest, truncate_reason};

/// Maximum number of names per [`Topics::names`] call, whatever the guest requests. A name can have thousands
/// of bytes; a guest that needs more names calls again.
const MAX_NAMES_PER_CALL: u32 = 4096;

pub(super) type AnswerFunc = TypedFunc<(String,), (Result<Resource<GuestSet>, String>,)>;

/// A topic set to which the guest holds a handle. A guest can keep handles across calls, but a set from an
/// earlier call belongs to another snapshot and its ranks would select the wrong topics.
pub(super) struct GuestSet {
    topics: TopicSet,
    call_id: u64,
    bytes: usize,
}

/// The snapshot and memory accounting for the current listing call.
#[derive(Default)]
pub(super) struct ListingState {
    topics: Option<Arc<dyn Topics>>,
    call_id: u64,
    /// Host memory used by all sets with live handles.
    bytes: usize,
}

/// Memory per name in a set, in addition to the name's bytes.
const NAME_OVERHEAD: usize = 48;

/// Estimates the memory of a set. Parts shared between sets are counted for each of them.
fn bytes_of(set: &TopicSet) -> usize {
    let names: usize = set.names.iter().map(|name| name.len() + NAME_OVERHEAD).sum();
    set.ranks.serialized_size() + names
}

pub(super) struct ComponentLister {
    guest: Guest,
    answer: AnswerFunc,
    source: InstanceSource,
}

impl ComponentLister {
    pub(super) fn new(code: &Arc<ComponentCode>, config: &str) -> Result<Self, CallFailure> {
        let (mut guest, source, _) = code.configured(config)?;
        let Some(answer) = &source.linked.exports.answer else {
            return Err(CallFailure {
                kind: CallFailureKind::Error,
                reason: format!("{} is not a lister", code.class()),
            });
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
        let failure = |kind: CallFailureKind, reason: String| CallFailure { kind, reason };
        let request = serde_json::to_string(request).map_err(|error| {
            failure(CallFailureKind::Error, format!("cannot serialize the listing request: {error}"))
        })?;
        let sets = &mut self.guest.store.data_mut().sets;
        sets.topics = Some(topics.clone());
        sets.call_id += 1;
        let answer = self.guest.call(&self.answer, (request,), self.source.code.limits().deadline);
        let state = self.guest.store.data_mut();
        state.sets.topics = None;
        let set = answer?.0.map_err(|reason| failure(CallFailureKind::Error, truncate_reason(&reason)))?;
        let set = state.drop_set(set).map_err(|error| {
            failure(
                CallFailureKind::InvalidResponse,
                format!("the lister returned an invalid topic set: {error}"),
            )
        })?;
        if set.call_id != state.sets.call_id {
            return Err(failure(
                CallFailureKind::InvalidResponse,
                "the lister returned a topic set from an earlier call".into(),
            ));
        }
        Ok(set.topics)
    }
}

type Context<'a> = StoreContextMut<'a, InstanceState>;

impl InstanceState {
    fn topics(&mut self) -> wasmtime::Result<Arc<dyn Topics>> {
        self.time_budget.check()?;
        match &self.sets.topics {
            Some(topics) => Ok(topics.clone()),
            None => bail!("topics are available only during a listing call"),
        }
    }

    fn push(&mut self, topics: TopicSet) -> wasmtime::Result<Resource<GuestSet>> {
        let (call_id, bytes) = (self.sets.call_id, bytes_of(&topics));
        let limit = self.limiter.limit();
        if self.sets.bytes + bytes > limit {
            bail!("{TOO_MANY_SETS} more than {limit} bytes");
        }
        self.sets.bytes += bytes;
        Ok(self.table.push(GuestSet { topics, call_id, bytes })?)
    }

    fn drop_set(&mut self, handle: Resource<GuestSet>) -> Result<GuestSet, ResourceTableError> {
        let set = self.table.delete(handle)?;
        self.sets.bytes -= set.bytes;
        Ok(set)
    }

    /// Like [`push`](Self::push), but passes an error message on to the guest.
    fn push_result(
        &mut self,
        found: Result<TopicSet, String>,
    ) -> wasmtime::Result<Result<Resource<GuestSet>, String>> {
        match found {
            Ok(topics) => self.push(topics).map(Ok),
            Err(message) => Ok(Err(message)),
        }
    }

    fn set(&self, handle: &Resource<GuestSet>) -> wasmtime::Result<&TopicSet> {
        let set = self.table.get(handle)?;
        if set.call_id != self.sets.call_id {
            bail!("the lister used a topic set from an earlier call");
        }
        Ok(&set.topics)
    }
}

/// Defines `weir:extension/topics`.
pub(super) fn topics(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.resource("set", ResourceType::host::<GuestSet>(), |mut context, rep| {
        context.data_mut().drop_set(Resource::<GuestSet>::new_own(rep))?;
        Ok(())
    })?;
    type Operation = fn(&TopicSet, &TopicSet) -> TopicSet;
    let operations: [(&str, Operation); 3] = [
        ("[method]set.intersect", TopicSet::intersect),
        ("[method]set.unite", TopicSet::unite),
        ("[method]set.without", TopicSet::without),
    ];
    for (name, operation) in operations {
        instance.func_wrap(
            name,
            move |mut context: Context<'_>, (one, other): (Resource<GuestSet>, Resource<GuestSet>)| {
                let state = context.data_mut();
                state.time_budget.check()?;
                let result = operation(state.set(&one)?, state.set(&other)?);
                Ok((Ok::<_, String>(state.push(result)?),))
            },
        )?;
    }
    instance.func_wrap("all", |mut context: Context<'_>, (): ()| {
        let state = context.data_mut();
        let all = state.topics()?.all();
        Ok((state.push(all)?,))
    })?;
    instance.func_wrap("with-property", |mut context: Context<'_>, (key, value): (String, String)| {
        let state = context.data_mut();
        let found = state.topics()?.with_property(&key, &value);
        Ok((state.push(found)?,))
    })?;
    instance.func_wrap("matching", |mut context: Context<'_>, (pattern,): (String,)| {
        let state = context.data_mut();
        let found = state.topics()?.matching(&pattern);
        Ok((state.push_result(found)?,))
    })?;
    instance.func_wrap("named", |mut context: Context<'_>, (names,): (Vec<u8>,)| {
        let state = context.data_mut();
        state.time_budget.charge(names.len())?;
        let found = match std::str::from_utf8(&names) {
            Ok(names) => {
                let names: Vec<&str> = names.split('\n').filter(|name| !name.is_empty()).collect();
                state.topics()?.named(&names)
            }
            Err(error) => Err(format!("the names are not UTF-8: {error}")),
        };
        Ok((state.push_result(found)?,))
    })?;
    instance.func_wrap(
        "names",
        |mut context: Context<'_>, (of, start, limit): (Resource<GuestSet>, u32, u32)| {
            let state = context.data_mut();
            let limit = limit.min(MAX_NAMES_PER_CALL) as usize;
            let names = state.topics()?.names(state.set(&of)?, start as usize, limit);
            Ok((names.join("\n").into_bytes(),))
        },
    )
}
