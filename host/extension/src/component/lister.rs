//! Topic lister backed by a component, and the host functions for its topic sets.

use std::sync::Arc;

use wasmtime::component::{LinkerInstance, Resource, ResourceTableError, ResourceType, TypedFunc};
use wasmtime::{StoreContextMut, bail};

use super::code::{Code, Origin};
use super::imports::State;
use super::limits::TOO_MANY_SETS;
use super::{Guest, cut};
use crate::filter::{Broke, BrokeKind};
use crate::lister::{ListRequest, TopicLister, TopicSet, Topics};

/// Maximum number of names per [`Topics::names`] call, whatever the guest requests. A name can have thousands
/// of bytes; a guest that needs more names calls again.
const NAMES_AT_ONCE: u32 = 4096;

pub(super) type Answer = TypedFunc<(String,), (Result<Resource<Set>, String>,)>;

/// A topic set to which the guest holds a handle. A guest can keep handles across calls, but a set from an
/// earlier call belongs to another snapshot and its ranks would select the wrong topics.
pub(super) struct Set {
    topics: TopicSet,
    answer: u64,
    bytes: usize,
}

/// The snapshot and memory accounting for the current listing call.
#[derive(Default)]
pub(super) struct Sets {
    topics: Option<Arc<dyn Topics>>,
    answer: u64,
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
    answer: Answer,
    origin: Origin,
}

impl ComponentLister {
    pub(super) fn new(code: &Arc<Code>, config: &str) -> Result<Self, Broke> {
        let (mut guest, origin, _) = code.configured(config)?;
        let Some(answer) = &origin.linked.exports.answer else {
            return Err(Broke {
                kind: BrokeKind::Error,
                reason: format!("{} is not a lister", code.class()),
            });
        };
        let answer = guest.function(answer, "answer")?;
        Ok(Self { guest, answer, origin })
    }
}

impl TopicLister for ComponentLister {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, Broke> {
        if self.origin.is_superseded()
            && let Some(better) = self.origin.better(Self::new)
        {
            *self = better;
        }
        let broke = |kind: BrokeKind, reason: String| Broke { kind, reason };
        let request = serde_json::to_string(request).map_err(|error| {
            broke(BrokeKind::Error, format!("cannot serialize the listing request: {error}"))
        })?;
        let sets = &mut self.guest.store.data_mut().sets;
        sets.topics = Some(topics.clone());
        sets.answer += 1;
        let answer = self.guest.call(&self.answer, (request,), self.origin.code.limits().deadline);
        let state = self.guest.store.data_mut();
        state.sets.topics = None;
        let set = answer?.0.map_err(|reason| broke(BrokeKind::Error, cut(&reason)))?;
        let set = state.drop_set(set).map_err(|error| {
            broke(BrokeKind::BadAnswer, format!("the lister returned an invalid topic set: {error}"))
        })?;
        if set.answer != state.sets.answer {
            return Err(broke(
                BrokeKind::BadAnswer,
                "the lister returned a topic set from an earlier call".into(),
            ));
        }
        Ok(set.topics)
    }
}

type Context<'a> = StoreContextMut<'a, State>;

impl State {
    fn topics(&mut self) -> wasmtime::Result<Arc<dyn Topics>> {
        self.allowance.check()?;
        match &self.sets.topics {
            Some(topics) => Ok(topics.clone()),
            None => bail!("topics are available only during a listing call"),
        }
    }

    fn push(&mut self, topics: TopicSet) -> wasmtime::Result<Resource<Set>> {
        let (answer, bytes) = (self.sets.answer, bytes_of(&topics));
        let limit = self.limiter.limit();
        if self.sets.bytes + bytes > limit {
            bail!("{TOO_MANY_SETS} more than {limit} bytes");
        }
        self.sets.bytes += bytes;
        Ok(self.table.push(Set { topics, answer, bytes })?)
    }

    fn drop_set(&mut self, handle: Resource<Set>) -> Result<Set, ResourceTableError> {
        let set = self.table.delete(handle)?;
        self.sets.bytes -= set.bytes;
        Ok(set)
    }

    /// Like [`push`](Self::push), but passes an error message on to the guest.
    fn pushed(&mut self, found: Result<TopicSet, String>) -> wasmtime::Result<Result<Resource<Set>, String>> {
        match found {
            Ok(topics) => self.push(topics).map(Ok),
            Err(sentence) => Ok(Err(sentence)),
        }
    }

    fn set(&self, handle: &Resource<Set>) -> wasmtime::Result<&TopicSet> {
        let set = self.table.get(handle)?;
        if set.answer != self.sets.answer {
            bail!("the lister used a topic set from an earlier call");
        }
        Ok(&set.topics)
    }
}

/// Defines `weir:extension/topics`.
pub(super) fn topics(instance: &mut LinkerInstance<'_, State>) -> wasmtime::Result<()> {
    instance.resource("set", ResourceType::host::<Set>(), |mut context, rep| {
        context.data_mut().drop_set(Resource::<Set>::new_own(rep))?;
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
            move |mut context: Context<'_>, (one, other): (Resource<Set>, Resource<Set>)| {
                let state = context.data_mut();
                state.allowance.check()?;
                let made = operation(state.set(&one)?, state.set(&other)?);
                Ok((Ok::<_, String>(state.push(made)?),))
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
        Ok((state.pushed(found)?,))
    })?;
    instance.func_wrap("named", |mut context: Context<'_>, (names,): (Vec<u8>,)| {
        let state = context.data_mut();
        state.allowance.handle(names.len())?;
        let found = match std::str::from_utf8(&names) {
            Ok(names) => {
                let names: Vec<&str> = names.split('\n').filter(|name| !name.is_empty()).collect();
                state.topics()?.named(&names)
            }
            Err(error) => Err(format!("the names are not UTF-8: {error}")),
        };
        Ok((state.pushed(found)?,))
    })?;
    instance.func_wrap("names", |mut context: Context<'_>, (of, start, limit): (Resource<Set>, u32, u32)| {
        let state = context.data_mut();
        let limit = limit.min(NAMES_AT_ONCE) as usize;
        let names = state.topics()?.names(state.set(&of)?, start as usize, limit);
        Ok((names.join("\n").into_bytes(),))
    })
}
