//! The subscriptions whose topic has been hidden from each of their consumers, so that no pattern consumer has used them.

use super::Subscription;
use super::records::SubscriptionTable;
use crate::error::BrokerError;

pub(crate) const BY_NAME: SubscriptionTable<bool> = SubscriptionTable::new("subscription-by-name");

impl Subscription {
    /// Blocks on disk I/O.
    pub(crate) fn is_by_name(&self) -> Result<bool, BrokerError> {
        BY_NAME.get(&self.topic.context.records, self.topic.id, &self.name)
    }

    /// The caller must hold the topic's change lock. Blocks on disk I/O.
    pub(crate) fn set_by_name(&self, is_by_name: bool) -> Result<(), BrokerError> {
        BY_NAME.write(&self.topic.context.records, self.topic.id, &self.name, &is_by_name)
    }
}
