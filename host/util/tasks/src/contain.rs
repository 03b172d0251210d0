//! Containment of a panic in work that the server can do without.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

/// A panic that has been caught and logged.
///
/// It is displayed without the panic's message, which can quote data that the reader may not see.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an internal error ended {what}; weir's log has the details")]
pub struct Panic {
    what: String,
}

/// Runs `work`, which `what` names in the log, as in "the maintenance of a topic".
///
/// # Errors
/// Fails if `work` panics. The caller must not rely on state that `work` was changing.
pub fn contain<T>(what: &str, work: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| logged(what, &*panic))
}

/// Like [`contain`], for a future.
///
/// # Errors
/// Fails if `work` panics.
pub async fn contain_async<F: Future>(what: &str, work: F) -> Result<F::Output, Panic> {
    catch_unwind_async(work).await.map_err(|panic| logged(what, &*panic))
}

/// Returns the message of a caught panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

pub(crate) async fn catch_unwind_async<F: Future>(work: F) -> std::thread::Result<F::Output> {
    let mut work = pin!(work);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

fn logged(what: &str, panic: &(dyn Any + Send)) -> Panic {
    tracing::error!(panic = panic_text(panic), "an internal error ended {what}; other work continues");
    Panic { what: what.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn panic_becomes_an_error_without_its_message() {
        assert_eq!(contain("a sum", || 1 + 1), Ok(2));
        let error = contain("a sum", || panic!("secret")).unwrap_err();
        assert_eq!(error.to_string(), "an internal error ended a sum; weir's log has the details");
        let polled = pin!(contain_async("a sum", async { panic!("secret") }))
            .poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Ready(Err::<(), _>(error)));
    }
}
