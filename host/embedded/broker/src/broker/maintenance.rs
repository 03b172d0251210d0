//! Periodic work on loaded topics: ledger maintenance and rate sampling.

use std::sync::Arc;
use std::time::Duration;

use weir_tasks::{contain, essential};

use super::BrokerInner;
use crate::clock::now;
use crate::context::BrokerContext;
use crate::tasks::run_periodically;

/// Pulsar: `statsUpdateFrequencyInSecs`, 60 s.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn start_maintenance(broker: &Arc<BrokerInner>) {
    let BrokerContext { options, tasks, stop, .. } = &*broker.context;
    let spawn = |task, interval, work| {
        tasks.spawn(run_periodically(task, Arc::downgrade(broker), interval, stop.child_token(), work))
    };
    spawn("ledger maintenance", options.retention.check, |broker, _| maintain_loaded_topics(broker));
    spawn("rate sampling", SAMPLE_INTERVAL, |broker, elapsed| {
        broker.loaded(None).iter().for_each(|topic| topic.sample_rates(elapsed));
    });
    let (mut changes, broker) = (broker.context.bindings.urgent_changes(), Arc::downgrade(broker));
    let follow = stop.child_token().run_until_cancelled_owned(async move {
        while changes.changed().await.is_ok()
            && let Some(broker) = broker.upgrade()
        {
            // A visit closes the consumers whose required bindings have changed.
            for topic in broker.loaded(None) {
                let _logged = contain("the check of a topic's consumers", || {
                    topic.visit_subscriptions(|_, _, _, _| {});
                });
            }
        }
    });
    tasks.spawn(essential("the watch of required bindings", follow));
}

/// Rolls due ledgers and deletes unneeded ones.
fn maintain_loaded_topics(broker: &BrokerInner) {
    let BrokerContext { options, stop, .. } = &*broker.context;
    for topic in broker.loaded(None).into_iter().take_while(|_| !stop.is_cancelled()) {
        let maintain = || topic.run_maintenance(options.retention, now(), &|| !stop.is_cancelled());
        if let Ok(Err(error)) = contain("the maintenance of a topic", maintain) {
            tracing::warn!(topic = %topic.name(), %error, "ledger maintenance failed; will retry");
            // A store-wide failure would affect the remaining topics too.
            if topic.core().log.paused().is_some_and(|paused| paused.affects_all_writes()) {
                return;
            }
        }
    }
}
