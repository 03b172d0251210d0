//! Essential work: the threads and tasks that last as long as the server, and the record of the first that has died.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::task::{Poll, Waker};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

use crate::contain::{catch_unwind_async, panic_text};

/// The unexpected end of essential work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} has ended unexpectedly: {reason}")]
pub struct Failure {
    name: String,
    reason: String,
}

struct Record {
    first: Option<Failure>,
    waiting: Vec<Waker>,
}

/// It is global because a failure concerns the process, whichever component has started the work.
static RECORD: Mutex<Record> = Mutex::new(Record { first: None, waiting: Vec::new() });

/// Starts a thread whose panic is a [`failure`].
///
/// # Errors
/// Fails if the thread cannot be started.
pub fn spawn_essential(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let name = name.to_owned();
    thread::Builder::new().name(name.clone()).spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(|| {
            #[cfg(feature = "fault-points")]
            crate::fault_point::in_thread(&name);
            work();
        }));
        result.unwrap_or_else(|panic| report_panic(&name, panic));
    })
}

/// Makes the panic of a future a [`failure`]. The caller spawns the result.
pub async fn essential<F: Future>(name: &'static str, work: F) -> F::Output {
    #[cfg(feature = "fault-points")]
    let work = crate::fault_point::in_task(name, work);
    catch_unwind_async(work).await.unwrap_or_else(|panic| report_panic(name, panic))
}

/// Reports that essential work has ended without a panic, although it is still needed.
pub fn report_failure(name: &str, reason: &str) {
    let failure = Failure { name: name.to_owned(), reason: reason.to_owned() };
    let waiting = {
        let mut record = RECORD.lock();
        record.first.get_or_insert_with(|| failure.clone());
        std::mem::take(&mut record.waiting)
    };
    waiting.into_iter().for_each(Waker::wake);
    // Log last, in case logging is what has failed.
    tracing::error!("{failure}; the process must be restarted");
}

/// Resolves with the first failure of essential work in this process, also if that was earlier.
pub async fn failure() -> Failure {
    poll_fn(|context| {
        let mut record = RECORD.lock();
        if let Some(failure) = &record.first {
            return Poll::Ready(failure.clone());
        }
        if !record.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            record.waiting.push(context.waker().clone());
        }
        Poll::Pending
    })
    .await
}

/// Reports a panic and resumes it, so that a join also fails.
fn report_panic(name: &str, panic: Box<dyn Any + Send>) -> ! {
    report_failure(name, &panic_text(&*panic));
    resume_unwind(panic)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    #[test]
    fn first_uncontained_panic_is_the_failure() {
        let poll = || pin!(failure()).poll(&mut Context::from_waker(Waker::noop()));
        let contained = || drop(crate::contain("a message", || panic!("bad message")));
        spawn_essential("healthy", contained).unwrap().join().unwrap();
        assert_eq!(poll(), Poll::Pending);
        for name in ["first", "second"] {
            spawn_essential(name, || panic!("a bug")).unwrap().join().unwrap_err();
        }
        assert_eq!(
            poll().map(|it| it.to_string()),
            Poll::Ready("first has ended unexpectedly: a bug".to_owned())
        );
    }
}
