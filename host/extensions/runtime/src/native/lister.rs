//! Topic lister backed by a native library, and the host side of its topic sets.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use abi_stable::sabi_trait::TD_Opaque;
use abi_stable::std_types::{RErr, ROk, RResult, RStr, RString, RVec};
use weir_plugin_api::native::v1_0::TopicSets_TO;
use weir_plugin_api::native::{Failure, ListerBox, TopicSets};
use weir_types::{CallFailure, ListRequest, NamespaceName, TopicLister, TopicSet, Topics};

use super::{Instance, to_call_failure};
use crate::artifact::calls::{self, invalid_set, request_json};

/// Maximum number of sets in one listing call.
const MAX_SETS: usize = 10_000;

/// An invalid handle. Using it is an error.
const NO_SET: u32 = u32::MAX;

pub(super) struct NativeLister {
    pub(super) lister: Instance<ListerBox>,
    /// Set after a panic, which may have left the instance in an inconsistent state.
    pub(super) first_failure: Option<CallFailure>,
}

impl TopicLister for NativeLister {
    fn answer(&mut self, request: &ListRequest, topics: &Arc<dyn Topics>) -> Result<TopicSet, CallFailure> {
        if let Some(failure) = &self.first_failure {
            return Err(failure.repeated());
        }
        let (namespace, request) = (request.namespace.clone(), request_json(request)?);
        let sets = Rc::new(SetTable { topics: topics.clone(), namespace, slots: RefCell::default() });
        CURRENT.set(Rc::downgrade(&sets));
        let borrowed = TopicSets_TO::from_ptr(&*sets, TD_Opaque);
        match self.lister.call(|lister| lister.answer(request.as_str().into(), borrowed)) {
            ROk(handle) => sets.get(handle).map_err(invalid_set),
            RErr(failure) => {
                let panicked = matches!(failure, Failure::Panic(_));
                let call_failure = to_call_failure(failure);
                self.first_failure = panicked.then(|| call_failure.clone());
                Err(call_failure)
            }
        }
    }
}

thread_local! {
    /// The sets of the listing call that this thread is making. The frozen [`TopicSets`] cannot gain a method.
    static CURRENT: RefCell<Weak<SetTable>> = const { RefCell::new(Weak::new()) };
}

/// Returns the handle of a set from [`calls::in_table`].
pub(super) fn in_table(arguments: [&str; 4]) -> Result<u32, RString> {
    let sets = CURRENT
        .with_borrow(Weak::upgrade)
        .ok_or("topics are available only on the thread of a listing call")?;
    sets.push(calls::in_table(&*sets.topics, &sets.namespace, arguments)?)
}

/// The sets of one listing call, indexed by handle.
struct SetTable {
    topics: Arc<dyn Topics>,
    namespace: NamespaceName,
    slots: RefCell<Vec<Option<TopicSet>>>,
}

impl SetTable {
    fn get(&self, handle: u32) -> Result<TopicSet, RString> {
        let slots = self.slots.borrow();
        let set = slots.get(handle as usize).cloned().flatten();
        set.ok_or_else(|| {
            format!("topic set {handle} does not exist, or the limit of {MAX_SETS} sets was exceeded").into()
        })
    }

    fn push(&self, set: TopicSet) -> Result<u32, RString> {
        let mut slots = self.slots.borrow_mut();
        // Reuse released slots at the end, because temporary sets are usually released in stack order.
        while slots.pop_if(|last| last.is_none()).is_some() {}
        if slots.len() >= MAX_SETS {
            return Err(format!("the lister holds more than {MAX_SETS} topic sets").into());
        }
        slots.push(Some(set));
        Ok(u32::try_from(slots.len() - 1).unwrap_or(NO_SET))
    }

    fn combine(
        &self,
        one: u32,
        other: u32,
        operation: fn(&TopicSet, &TopicSet) -> TopicSet,
    ) -> RResult<u32, RString> {
        let pair = self.get(one).and_then(|one| Ok((one, self.get(other)?)));
        pair.and_then(|(one, other)| self.push(operation(&one, &other))).into()
    }
}

impl TopicSets for SetTable {
    fn all(&self) -> u32 {
        self.push(self.topics.all()).unwrap_or(NO_SET)
    }

    fn with_property(&self, key: RStr<'_>, value: RStr<'_>) -> u32 {
        self.push(self.topics.with_property(key.as_str(), value.as_str())).unwrap_or(NO_SET)
    }

    fn matching(&self, pattern: RStr<'_>) -> RResult<u32, RString> {
        self.topics.matching(pattern.as_str()).map_err(RString::from).and_then(|set| self.push(set)).into()
    }

    fn named(&self, names: RStr<'_>) -> RResult<u32, RString> {
        calls::named(&*self.topics, names.as_str())
            .map_err(RString::from)
            .and_then(|set| self.push(set))
            .into()
    }

    fn names(&self, of: u32, start: u32, limit: u32) -> RVec<u8> {
        calls::names(&*self.topics, &self.get(of).unwrap_or_default(), start, limit).into()
    }

    fn intersect(&self, one: u32, other: u32) -> RResult<u32, RString> {
        self.combine(one, other, TopicSet::intersect)
    }

    fn unite(&self, one: u32, other: u32) -> RResult<u32, RString> {
        self.combine(one, other, TopicSet::unite)
    }

    fn without(&self, one: u32, other: u32) -> RResult<u32, RString> {
        self.combine(one, other, TopicSet::without)
    }

    fn forget(&self, set: u32) {
        if let Some(set) = self.slots.borrow_mut().get_mut(set as usize) {
            *set = None;
        }
    }
}
