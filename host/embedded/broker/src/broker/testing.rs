//! Test hooks that trigger the broker's periodic work on demand.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use weir_types::TopicName;

use super::{Broker, BrokerInner, unloaded_maintenance};

impl Broker {
    /// Holds the metadata change lock until `until` receives or is closed. Signals `started` once it has the
    /// lock.
    pub(crate) async fn hold_change_lock(&self, started: oneshot::Sender<()>, until: mpsc::Receiver<()>) {
        let block = move |_: &BrokerInner| {
            started.send(()).expect("the test waits for the signal");
            let _ended = until.recv();
            Ok(())
        };
        self.change(block).await.unwrap();
    }

    /// Runs the inactive topic check that normally runs once a minute.
    pub(crate) fn delete_inactive_topics(&self, before: &mut BTreeSet<TopicName>) {
        self.inner.delete_inactive_topics(before);
    }

    /// Runs one maintenance pass over the unloaded topics.
    pub(crate) async fn maintain_unloaded_topics(&self) {
        let pass =
            unloaded_maintenance::run_pass(&Arc::downgrade(&self.inner), &CancellationToken::new()).await;
        pass.expect("the broker is alive and the store is readable");
    }
}
