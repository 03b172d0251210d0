//! The functions that a component exports to the host.
//!
//! Results stay in statics until the next call. The host copies them immediately, so no `post-return`
//! function is needed.

use std::io::Write as _;
use std::panic::set_hook;

use super::Global;
use super::arena;
use super::batch::Batch;
use super::imports::{self, Imports};
use super::topics::Sets;
use crate::MessageTransform;
use crate::config::Config;
use crate::filter::{MessageFilter, Ready};
use crate::lister::{Request, TopicLister, Topics};
use crate::message::Message;
use crate::transform::Transforming;
use crate::verdict::{Error, encode};

/// The return area of an export: a discriminant (if the type has one), an address and a length.
static RESULT: Global<[u32; 3]> = Global::new([0; 3]);
/// The bytes that `RESULT` points to. The buffer keeps the length of an earlier, longer result, because
/// zeroing bytes that are about to be overwritten would cost a call into the engine.
static ANSWER: Global<Vec<u8>> = Global::new(Vec::new());

/// Rows per iteration of the outer loop. The engine checks the deadline on every loop iteration. The compiler
/// unrolls an inner loop this short if the filter is small enough for those checks to matter.
const AT_ONCE: usize = 4;

const OK: u32 = 0;
const ERR: u32 = 1;

/// A filter component's state.
pub struct Filter<F>(Global<Option<(Ready<F>, Batch)>>);

/// A transform component's state.
pub type Transform<T> = Filter<Transforming<T>>;

/// A lister component's state.
pub struct Lister<L>(Global<Option<L>>);

/// Implements `meta.describe` for a filter.
pub fn describe_filter<F: MessageFilter>(version: &str, contract: &str) -> *const u32 {
    string(crate::json::describe(F::CLASS, "filter", version, contract, F::Config::SCHEMA))
}

/// Implements `meta.describe` for a transform.
pub fn describe_transform<T: MessageTransform>(version: &str, contract: &str) -> *const u32 {
    string(crate::json::describe(T::CLASS, "transform", version, contract, T::Config::SCHEMA))
}

/// Implements `meta.describe` for a lister.
pub fn describe_lister<L: TopicLister>(version: &str, contract: &str) -> *const u32 {
    string(crate::json::describe(L::CLASS, "lister", version, contract, L::Config::SCHEMA))
}

impl<F: MessageFilter> Filter<F> {
    /// Creates the unconfigured state.
    #[expect(clippy::new_without_default, reason = "it must be const")]
    pub const fn new() -> Self {
        Self(Global::new(None))
    }

    /// Implements `meta.configure`.
    ///
    /// # Safety
    /// Only the host may call this. `config` and `len` must describe a valid string.
    pub unsafe fn configure(&self, imports: Imports, config: *const u8, len: usize) -> *const u32 {
        begin(imports);
        // SAFETY: the host's string stays in the arena until this export returns.
        let config = unsafe { text(config, len) };
        let ready = crate::log::around_new(|| Ready::<F>::new(config));
        flush_output();
        // SAFETY: the filter has copied whatever it keeps from the string.
        unsafe { arena::reset() };
        match ready {
            Ok(ready) => {
                let fields = ready.reads.to_json();
                let batch = Batch::new(&ready.reads);
                // SAFETY: exports do not nest.
                unsafe { *self.0.get() = Some((ready, batch)) };
                result(OK, fields.into_bytes())
            }
            Err(error) => result(ERR, error.into_message().into_bytes()),
        }
    }

    /// Implements `filter.judge`.
    ///
    /// # Safety
    /// Only the host may call this. `bytes` and `len` must describe a valid batch.
    #[inline(always)]
    pub unsafe fn judge(&self, bytes: *const u8, len: usize) -> *const u32 {
        // SAFETY: exports do not nest.
        let Some((Ready { filter, reads }, batch)) = (unsafe { self.0.get() }) else {
            return result(ERR, b"judge was called before configure".to_vec());
        };
        // SAFETY: the batch stays in the arena until this export returns.
        if let Err(error) = unsafe { batch.read(bytes, len) } {
            return result(ERR, error.into_message().into_bytes());
        }
        // SAFETY: nothing else uses `ANSWER` during this call.
        let answer = unsafe { ANSWER.get() };
        let n = batch.len() as usize;
        if answer.len() < n {
            answer.resize(n, 0);
        }
        let declared = batch.declared(Ready::<F>::READS.n_declared());
        let (mut first, codes) = (0, &mut answer[..n]);
        'rows: loop {
            // SAFETY: the previous iteration found all of its rows, so `first` is at most the length.
            let codes = unsafe { codes.get_unchecked_mut(first..) };
            for nth in 0..AT_ONCE {
                let Some(to) = codes.get_mut(nth) else { break 'rows };
                // SAFETY: there is one code per row, so the row exists.
                let row = unsafe { batch.row(&declared, first, nth) };
                let (code, delay) = encode(filter.judge(&Message::new(row, Ready::<F>::READS, reads)));
                *to = code;
                if code == 2 {
                    later::push(delay);
                }
            }
            first += AT_ONCE;
        }
        flush_output();
        let len = n + later::write_at(n, answer);
        // SAFETY: each message was borrowed only for its own evaluation.
        unsafe { arena::reset() };
        point_to(OK, &answer[..len])
    }
}

impl<T: MessageTransform> Transform<T> {
    /// Implements `transform.apply`.
    ///
    /// # Safety
    /// As for [`judge`](Self::judge).
    pub unsafe fn apply(&self, bytes: *const u8, len: usize) -> *const u32 {
        // SAFETY: the caller's guarantees are those of `judge`.
        let judged = unsafe { self.judge(bytes, len) };
        // SAFETY: exports do not nest, and `judge` returns the address of `RESULT`.
        match unsafe { (self.0.get(), *judged) } {
            (Some((ready, _)), OK) => result(OK, std::mem::take(&mut ready.filter.response)),
            _ => judged,
        }
    }
}

/// The reschedule delays of a batch. They are rare, so they are buffered separately until all verdict bytes
/// are written.
mod later {
    use super::super::Global;

    static DELAYS: Global<Vec<u8>> = Global::new(Vec::new());

    #[cold]
    pub(super) fn push(delay: u32) {
        // SAFETY: only these two functions use `DELAYS`, and they do not nest.
        unsafe { DELAYS.get() }.extend_from_slice(&delay.to_le_bytes());
    }

    /// Appends the delays after the first `n` bytes and returns their length in bytes.
    #[inline(always)]
    pub(super) fn write_at(n: usize, answer: &mut Vec<u8>) -> usize {
        // SAFETY: as in `push`.
        let delays = unsafe { DELAYS.get() };
        let len = delays.len();
        if len > 0 {
            answer.truncate(n);
            answer.append(delays);
        }
        len
    }
}

impl<L: TopicLister> Lister<L> {
    /// Creates the unconfigured state.
    #[expect(clippy::new_without_default, reason = "it must be const")]
    pub const fn new() -> Self {
        Self(Global::new(None))
    }

    /// Implements `meta.configure`.
    ///
    /// # Safety
    /// Only the host may call this. `config` and `len` must describe a valid string.
    pub unsafe fn configure(&self, imports: Imports, config: *const u8, len: usize) -> *const u32 {
        begin(imports);
        // SAFETY: the host's string stays in the arena until this export returns.
        let config = unsafe { text(config, len) };
        let lister = crate::log::around_new(|| L::Config::parse(config).and_then(L::new));
        flush_output();
        // SAFETY: the lister has copied whatever it keeps from the string.
        unsafe { arena::reset() };
        match lister {
            Ok(lister) => {
                // SAFETY: exports do not nest.
                unsafe { *self.0.get() = Some(lister) };
                result(OK, b"[]".to_vec())
            }
            Err(error) => result(ERR, error.into_message().into_bytes()),
        }
    }

    /// Implements `lister.answer`.
    ///
    /// # Safety
    /// Only the host may call this. `request` and `len` must describe a valid string.
    pub unsafe fn answer(&self, request: *const u8, len: usize) -> *const u32 {
        // SAFETY: exports do not nest.
        let Some(lister) = (unsafe { self.0.get() }) else {
            return result(ERR, b"answer was called before configure".to_vec());
        };
        // SAFETY: the host's string stays in the arena until this export returns.
        let request = Request::parse(unsafe { text(request, len) });
        // SAFETY: the request was copied.
        unsafe { arena::reset() };
        let answer: Result<u32, Error> = request.and_then(|request| {
            Ok(lister.answer(&request, &Topics::new(&Sets)).inspect_err(Error::log)?.into_handle())
        });
        flush_output();
        match answer {
            Ok(handle) => {
                // SAFETY: the host reads `RESULT` before the next call.
                let words = unsafe { RESULT.get() };
                *words = [OK, handle, 0];
                words.as_ptr()
            }
            Err(error) => result(ERR, error.into_message().into_bytes()),
        }
    }
}

/// Runs before any of the author's code. Stores the host's functions and installs a hook that logs a panic's
/// message, which the trap would otherwise lose.
fn begin(imports: Imports) {
    imports::set(imports);
    set_hook(Box::new(|info| {
        flush_output();
        imports::log(4, &info.to_string());
    }));
}

/// Passes on what `print!` has written without a line feed. It would otherwise appear in a later call, or never.
fn flush_output() {
    // The host's log accepts everything.
    let _ = std::io::stdout().flush();
}

/// Borrows a string from the host.
///
/// # Safety
/// `at` and `len` must describe a string that stays valid for `'a`.
unsafe fn text<'a>(at: *const u8, len: usize) -> &'a str {
    // SAFETY: the caller guarantees a valid string, and the canonical ABI lowers only valid UTF-8.
    unsafe { std::str::from_utf8_unchecked(std::slice::from_raw_parts(at, len)) }
}

/// Returns a string to the host, without a discriminant.
fn string(text: String) -> *const u32 {
    // SAFETY: nothing else uses `ANSWER` during this call.
    let answer = unsafe { ANSWER.get() };
    *answer = text.into_bytes();
    // SAFETY: the host reads `RESULT` before the next call.
    let words = unsafe { RESULT.get() };
    *words = [answer.as_ptr() as u32, answer.len() as u32, 0];
    words.as_ptr()
}

/// Returns a `result` whose payload is a list or a string.
fn result(tag: u32, bytes: Vec<u8>) -> *const u32 {
    // SAFETY: nothing else uses `ANSWER` during this call.
    let answer = unsafe { ANSWER.get() };
    *answer = bytes;
    point_to(tag, answer)
}

#[inline(always)]
fn point_to(tag: u32, answer: &[u8]) -> *const u32 {
    // SAFETY: the host reads `RESULT` before the next call.
    let words = unsafe { RESULT.get() };
    *words = [tag, answer.as_ptr() as u32, answer.len() as u32];
    words.as_ptr()
}
