//! Test hooks that trigger the broker's periodic work on demand.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use weir_filter::TopicName;

use super::{Broker, Inner, idle};

impl Broker {
    /// Holds the metadata change lock until `until` receives or is closed. Signals `started` once it has the
    /// lock.
    pub(crate) async fn keep_changing(&self, begins: oneshot::Sender<()>, until: mpsc::Receiver<()>) {
        let lasts = move |_: &Inner| {
            begins.send(()).expect("the test waits for the signal");
            let _ended = until.recv();
            Ok(())
        };
        self.change(lasts).await.unwrap();
    }

    /// Runs the inactive topic check that normally runs once a minute.
    pub(crate) fn forget_unused(&self, before: &mut BTreeSet<TopicName>) {
        self.inner.forget_unused(before);
    }

    /// Runs one maintenance pass over the unloaded topics.
    pub(crate) async fn look_after_idle(&self) {
        let round = idle::round(&Arc::downgrade(&self.inner), &CancellationToken::new()).await;
        round.expect("the broker is alive").expect("the store is readable");
    }
}
