//! Panics in the tasks of a connection. Any of them closes the connection, so that the client reconnects instead of
//! waiting for a response or a delivery that never comes.

use tokio_util::sync::CancellationToken;

/// The signal that a task of one connection has panicked. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Panics(CancellationToken);

impl Panics {
    /// Wraps a task of the connection. `what` names it in the log.
    pub(super) fn watch<F: Future<Output = ()>>(
        &self,
        what: &'static str,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let signal = self.0.clone();
        async move {
            if weir_tasks::contain_async(what, task).await.is_err() {
                signal.cancel();
            }
        }
    }

    /// Completes once a task has panicked.
    pub(super) async fn occurred(&self) {
        self.0.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::outbox::outbox;
    use crate::response_queue::ResponseQueue;

    #[tokio::test]
    async fn panic_in_a_response_is_signalled_by_both_kinds_of_queue() {
        let (outbox, _writer) = outbox(100, Duration::from_secs(60));
        let panics = [Panics::default(), Panics::default()];
        let (ordered, task) = ResponseQueue::new(10, outbox.clone());
        tokio::spawn(panics[0].watch("the responses", task));
        let (unordered, task) = ResponseQueue::unordered(10, outbox);
        tokio::spawn(panics[1].watch("the responses", task));
        for (queue, panics) in [ordered, unordered].iter().zip(&panics) {
            assert!(!panics.0.is_cancelled());
            queue.push(async { panic!("a fault") }).await.unwrap();
            tokio::time::timeout(Duration::from_secs(30), panics.occurred()).await.unwrap();
        }
    }
}
