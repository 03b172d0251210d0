//! Subscription persistence, which lets consumers continue after a restart without waiting for their next
//! heartbeat.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::warn;
use weir_broker::BrokerError;
use weir_broker::queues::Queues;
use weir_tasks::contain;
use weir_wire::rocketmq::body::SubscriptionData;

use super::{Group, Groups};
use crate::server::Service;
use crate::server::storage::blocking;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

impl Groups {
    /// Adds saved groups without members, as if their connections had closed at `now`.
    fn restore(&self, saved: Vec<(String, Vec<SubscriptionData>)>, now: Instant) {
        let mut state = self.state.lock();
        for (name, subscriptions) in saved {
            let mut group = Group { empty_since: Some(now), ..Group::default() };
            group.set_topics(&subscriptions);
            state.bytes += group.bytes();
            state.groups.insert(name, group);
        }
    }

    /// Writes the subscriptions that have changed. Blocks on the disk. After a failure the next call writes them again.
    fn save(&self, queues: &Queues) -> Result<(), BrokerError> {
        let _saving = self.saving.lock();
        let changed: Vec<(String, Option<Vec<SubscriptionData>>)> = {
            let state = &mut *self.state.lock();
            let subscriptions_of = |group: &Group| {
                group.subscriptions.values().map(|subscription| (*subscription.data).clone()).collect()
            };
            let unsaved = state.unsaved.drain();
            unsaved.map(|name| (name.clone(), state.groups.get(&name).map(subscriptions_of))).collect()
        };
        let saved = queues.save_subscriptions(&changed);
        if saved.is_err() {
            self.state.lock().unsaved.extend(changed.into_iter().map(|(name, _)| name));
        }
        saved
    }
}

impl Service {
    /// Loads the saved subscriptions. If that fails, consumers continue after their next heartbeat.
    pub(in crate::server) async fn restore_subscriptions(&self) {
        let queues = Arc::clone(&self.queues);
        match blocking(move || queues.saved_subscriptions()).await {
            Ok(saved) => {
                let _logged = contain("the loading of saved subscriptions", || {
                    self.groups.restore(saved, Instant::now());
                });
            }
            Err(error) => warn!(reason = error.remark, "cannot load the saved subscriptions"),
        }
    }

    /// Saves the subscriptions that have changed. A failure is only logged, because consumers work without them.
    pub(in crate::server) async fn save_subscriptions(self: &Arc<Self>) {
        if self.groups.state.lock().unsaved.is_empty() {
            return;
        }
        let service = Arc::clone(self);
        if let Err(error) = blocking(move || service.groups.save(&service.queues)).await {
            warn!(reason = error.remark, "cannot save subscriptions; retrying later");
        }
    }

    /// Periodically drops the subscriptions of groups without members. Never returns.
    pub(in crate::server) async fn expire_subscriptions(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let _logged = contain("an expiry of subscriptions", || self.groups.expire(Instant::now()));
            self.save_subscriptions().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::RETENTION;
    use super::*;

    #[test]
    fn restored_subscriptions_expire_without_a_heartbeat() {
        let (groups, start) = (Groups::default(), Instant::now());
        let data = SubscriptionData { topic: "T".into(), sub_string: "a".into(), ..Default::default() };
        groups.restore(vec![("G".into(), vec![data])], start);
        groups.expire(start + RETENTION / 2);
        assert!(groups.subscription("G", "T").is_ok() && groups.subscribed_to("T").is_empty());
        groups.expire(start + RETENTION);
        assert!(groups.subscription("G", "T").is_err());
        let state = groups.state.lock();
        assert_eq!((state.bytes, state.unsaved.contains("G")), (0, true));
    }
}
