//! The extension's side of the native ABI: the root module's functions, generic over the author's type.

use std::any::Any;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook};
use std::sync::OnceLock;

use abi_stable::sabi_trait::TD_Opaque;
use abi_stable::std_types::{RNone, ROption, RResult, RSliceMut, RSome, RStr, RString, RVec};

use super::v1_0::{
    Batch, Failure, Filter, Filter_TO, FilterBox, Host, Lister, Lister_TO, ListerBox, TopicSetsRef,
};
use super::v1_2::{Transform, Transform_TO, TransformBox};
use super::{TEMPORARY_ERROR, TEMPORARY_PREFIX};
use crate::MessageTransform;
use crate::filter::{MessageFilter, Ready};
use crate::lister::{Request, TopicLister, Topics};
use crate::message::Message;
use crate::transform::Transforming;
use crate::verdict::{Error, encode};

/// The word of a row after a temporary error. A host that does not know those evaluates the row again in a second.
const NOT_EVALUATED: u64 = 2 | 1000 << 32;

/// The host that receives this library's log lines. Each library has its own copy of this static.
static HOST: OnceLock<Host> = OnceLock::new();

thread_local! {
    /// The message of this thread's last panic, passed from the panic hook to the code that catches it.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Writes to the host's log.
pub(crate) fn log(level: u8, text: &str) {
    if let Some(host) = HOST.get() {
        (host.log)(host.context, level, RStr::from_str(text));
    }
}

/// Installs the panic hook. Called by the root module's constructor. Each library has its own copy of the
/// standard library, whose default hook would write to the host's standard error instead of its log.
pub fn constructed() {
    set_hook(Box::new(|info| {
        let text = info.to_string();
        // The SDK does not catch a panic on one of the library's own threads.
        log(4, &text);
        PANIC.set(text);
    }));
}

/// Implements `Root::start`.
pub extern "C" fn start(host: Host) {
    // A library is opened only once. If it were opened again, the first host would be kept.
    let _already = HOST.set(host);
}

/// Implements `Root::describe` for a filter.
pub fn describe_filter<F: MessageFilter>(version: &str, contract: &str) -> RString {
    let schema = <F::Config as crate::Config>::SCHEMA;
    crate::json::describe(F::CLASS, "filter", version, contract, schema).into()
}

/// Implements `Root::describe` for a lister.
pub fn describe_lister<L: TopicLister>(version: &str, contract: &str) -> RString {
    let schema = <L::Config as crate::Config>::SCHEMA;
    crate::json::describe(L::CLASS, "lister", version, contract, schema).into()
}

/// Implements `Root::describe` for a transform.
pub fn describe_transform<T: MessageTransform>(version: &str, contract: &str) -> RString {
    let schema = <T::Config as crate::Config>::SCHEMA;
    crate::json::describe(T::CLASS, "transform", version, contract, schema).into()
}

/// Implements `Root::transform`.
pub extern "C" fn transform<T: MessageTransform>(config: RStr<'_>) -> RResult<TransformBox, Failure> {
    catch_failure(|| crate::log::around_new(|| Ready::<Transforming<T>>::new(config.as_str())))
        .map(|ready| Transform_TO::from_value(Guarded::new(ready), TD_Opaque))
        .into()
}

/// Implements `Root::filter` for a filter.
pub extern "C" fn filter<F: MessageFilter>(config: RStr<'_>) -> RResult<FilterBox, Failure> {
    catch_failure(|| crate::log::around_new(|| Ready::<F>::new(config.as_str())))
        .map(|ready| Filter_TO::from_value(Guarded::new(ready), TD_Opaque))
        .into()
}

/// Implements `Root::lister` for a lister.
pub extern "C" fn lister<L: TopicLister>(config: RStr<'_>) -> RResult<ListerBox, Failure> {
    catch_failure(|| crate::log::around_new(|| L::new(<L::Config as crate::Config>::parse(config.as_str())?)))
        .map(|lister| Lister_TO::from_value(Guarded::new(lister), TD_Opaque))
        .into()
}

/// Implements `Root::filter` for an extension that is not a filter.
pub extern "C" fn no_filter(_config: RStr<'_>) -> RResult<FilterBox, Failure> {
    RResult::RErr(Failure::Error("the extension is not a filter".into()))
}

/// Implements `Root::lister` for an extension that is not a lister.
pub extern "C" fn no_lister(_config: RStr<'_>) -> RResult<ListerBox, Failure> {
    RResult::RErr(Failure::Error("the extension is not a lister".into()))
}

/// Implements `Root::transform` for an extension that is not a transform.
pub extern "C" fn no_transform(_config: RStr<'_>) -> RResult<TransformBox, Failure> {
    RResult::RErr(Failure::Error("the extension is not a transform".into()))
}

/// Wraps an author's value and catches a panic in its drop, which would otherwise cross the boundary.
struct Guarded<T>(ManuallyDrop<T>);

impl<T> Guarded<T> {
    fn new(value: T) -> Self {
        Self(ManuallyDrop::new(value))
    }
}

impl<T> Drop for Guarded<T> {
    fn drop(&mut self) {
        // SAFETY: the value is dropped only here and is not used afterwards.
        let drop = AssertUnwindSafe(|| unsafe { ManuallyDrop::drop(&mut self.0) });
        if let Err(payload) = catch_unwind(drop) {
            log(4, &format!("panic while dropping the instance: {}", panic_text(payload)));
        }
    }
}

impl<F: MessageFilter> Filter for Guarded<Ready<F>> {
    fn reads(&self) -> RString {
        self.0.reads.to_json().into()
    }

    fn judge(&mut self, batch: Batch<'_>, mut verdicts: RSliceMut<'_, u64>) -> ROption<RString> {
        let Ready { filter, reads } = &mut *self.0;
        let verdicts = verdicts.as_mut_slice();
        // Catch once per batch instead of per message, because a panic invalidates all of the batch's
        // verdicts.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let declared = batch.declared(Ready::<F>::READS.n_declared());
            for (at, (row, verdict)) in batch.messages(&declared).zip(&mut *verdicts).enumerate() {
                let result = filter.judge(&Message::new(row, Ready::<F>::READS, reads));
                if let Err(error) = &result
                    && error.is_temporary()
                {
                    return stop_at(error, &mut verdicts[at..]);
                }
                let (code, delay) = encode(result);
                *verdict = u64::from(code) | u64::from(delay) << 32;
            }
        }));
        match outcome {
            Ok(()) => RNone,
            Err(payload) => RSome(panic_text(payload).into()),
        }
    }
}

/// Ends a batch at a temporary error, because each further row could wait for the same timeout.
#[cold]
fn stop_at(error: &Error, rest: &mut [u64]) {
    error.log();
    rest.fill(NOT_EVALUATED);
    rest[0] = TEMPORARY_ERROR;
}

impl<T: MessageTransform> Transform for Guarded<Ready<Transforming<T>>> {
    fn reads(&self) -> RString {
        Filter::reads(self)
    }

    fn apply(&mut self, batch: Batch<'_>) -> RResult<RVec<u8>, Failure> {
        let mut verdicts = vec![0; batch.len()];
        let panic = self.judge(batch, verdicts.as_mut_slice().into());
        let response = std::mem::take(&mut self.0.filter.response);
        match panic {
            RNone if verdicts.contains(&TEMPORARY_ERROR) => {
                RResult::RErr(Failure::Error(TEMPORARY_PREFIX.into()))
            }
            RNone => RResult::ROk(response.into()),
            RSome(panic) => RResult::RErr(Failure::Panic(panic)),
        }
    }
}

impl<L: TopicLister> Lister for Guarded<L> {
    fn answer(&mut self, request: RStr<'_>, topics: TopicSetsRef<'_>) -> RResult<u32, Failure> {
        let sets = Sets(topics);
        catch_failure(|| {
            let request = Request::parse(request.as_str())?;
            Ok(self.0.answer(&request, &Topics::new(&sets)).inspect_err(Error::log)?.into_handle())
        })
        .into()
    }
}

/// Adapts the host's topic sets for [`Topics`].
struct Sets<'a>(TopicSetsRef<'a>);

impl crate::lister::Host for Sets<'_> {
    fn all(&self) -> u32 {
        self.0.all()
    }
    fn with_property(&self, key: &str, value: &str) -> u32 {
        self.0.with_property(key.into(), value.into())
    }
    fn matching(&self, pattern: &str) -> Result<u32, Error> {
        self.0.matching(pattern.into()).into_result().map_err(Error::new)
    }
    fn named(&self, names: &str) -> Result<u32, Error> {
        self.0.named(names.into()).into_result().map_err(Error::new)
    }
    fn names(&self, of: u32, start: u32, limit: u32) -> String {
        String::from_utf8_lossy(self.0.names(of, start, limit).as_slice()).into_owned()
    }
    fn intersect(&self, one: u32, other: u32) -> Result<u32, Error> {
        self.0.intersect(one, other).into_result().map_err(Error::new)
    }
    fn unite(&self, one: u32, other: u32) -> Result<u32, Error> {
        self.0.unite(one, other).into_result().map_err(Error::new)
    }
    fn without(&self, one: u32, other: u32) -> Result<u32, Error> {
        self.0.without(one, other).into_result().map_err(Error::new)
    }
    fn forget(&self, set: u32) {
        self.0.forget(set);
    }
    fn in_table(&self, table: &str, column: &str, value: &str, topic_column: &str) -> Result<u32, Error> {
        super::tables::topics(table, column, value, topic_column)
    }
}

/// Runs the author's code and converts an error or a panic to a [`Failure`].
fn catch_failure<T>(code: impl FnOnce() -> Result<T, Error>) -> Result<T, Failure> {
    match catch_unwind(AssertUnwindSafe(code)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if error.is_temporary() => {
            Err(Failure::Error(format!("{TEMPORARY_PREFIX}{error}").into()))
        }
        Ok(Err(error)) => Err(Failure::Error(error.into_message().into())),
        Err(payload) => Err(Failure::Panic(panic_text(payload).into())),
    }
}

/// Returns the message of a caught panic and drops its payload. The payload can be any value, and its drop
/// can panic too.
fn panic_text(payload: Box<dyn Any + Send>) -> String {
    let text = PANIC.take();
    if catch_unwind(AssertUnwindSafe(|| drop(payload))).is_err() {
        log(4, "a panic's payload panicked again when it was dropped");
    }
    text
}
