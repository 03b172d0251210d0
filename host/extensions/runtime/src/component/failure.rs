//! Conversion of wasmtime's errors, and of denied memory, to call failures.

use std::sync::Arc;

use wasmtime::{Trap, WasmBacktrace};
use weir_text::{Reason, Remedy, reason};
use weir_types::{CallFailure, CallFailureKind};

use super::instance_state::InstanceState;
use super::limits::TooManySets;
use super::{backtrace, imports, limits};
use crate::guest_log::{take_last_warning, truncate_reason};

/// Returns why and where a call or an instantiation has failed.
#[cold]
pub(super) fn classify(error: &wasmtime::Error, state: &mut InstanceState) -> CallFailure {
    let (kind, mut reason) = cause(error, state.limiter.denial());
    if let Some(last_error) = state.log.last_error.take()
        && kind != CallFailureKind::Deadline
    {
        reason = reason!("{reason}; last error logged: {last_error}");
    }
    let backtrace = match &state.log.stack {
        Some(stack) => Some(backtrace::from_logged(stack)),
        None => error.downcast_ref::<WasmBacktrace>().map(|trace| backtrace::shorten(trace, kind)),
    };
    CallFailure { kind, reason, backtrace: backtrace.map(Arc::new) }
}

/// Returns the failure of a call in which the instance was denied memory, whatever it has returned. Many languages turn
/// a denial into an ordinary error, and a parser can report that as invalid input.
///
/// `failure` is the call's own, and `has_failed_message` says whether its response has an error for one of its messages.
#[cold]
pub(super) fn after_denial(
    denial: Reason,
    failure: Option<CallFailure>,
    has_failed_message: bool,
) -> CallFailure {
    let reported = match failure {
        Some(failure) if failure.kind == CallFailureKind::Memory => return failure,
        Some(failure) => Some(failure.reason),
        None if has_failed_message => take_last_warning(),
        None => None,
    };
    let reason = match reported {
        Some(reported) => reason!("{denial}; it reported: {reported}"),
        None => denial,
    };
    CallFailure::new(CallFailureKind::Memory, reason)
}

fn cause(error: &wasmtime::Error, denial: Option<Reason>) -> (CallFailureKind, Reason) {
    if let Some(denial) = denial {
        return (CallFailureKind::Memory, denial);
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::Interrupt) => (
            CallFailureKind::Deadline,
            reason!("the call exceeded its deadline{}", Remedy::ServerNote("extensions.CLASS.deadline")),
        ),
        Some(Trap::UnreachableCodeReached) => {
            (CallFailureKind::Trap, "the component panicked or aborted".into())
        }
        // Rust and C keep their stack in linear memory, and it overflows past the lower bound.
        Some(trap @ Trap::MemoryOutOfBounds) => {
            (CallFailureKind::Trap, reason!("{trap}; this may be a stack overflow from deep recursion"))
        }
        Some(trap @ Trap::HostcallFuelExhausted) => (CallFailureKind::Memory, Reason::of(trap)),
        Some(trap) => (CallFailureKind::Trap, Reason::of(trap)),
        None if error.is::<TooManySets>() => (CallFailureKind::Memory, without_backtrace(error).into()),
        None => {
            let reason = imports::with_clock_hint(truncate_reason(&without_backtrace(error)));
            (if limits::is_limit(&reason) { CallFailureKind::Memory } else { CallFailureKind::Trap }, reason)
        }
    }
}

/// Formats an error and its causes. wasmtime adds the backtrace as one of them.
fn without_backtrace(error: &wasmtime::Error) -> String {
    let backtrace = error.downcast_ref::<WasmBacktrace>().map(ToString::to_string);
    let causes = error.chain().map(ToString::to_string).filter(|cause| Some(cause) != backtrace.as_ref());
    Vec::from_iter(causes).join(": ")
}
