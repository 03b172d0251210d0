//! The role that a Pulsar subscription serves, where a required binding exempts some roles.
//!
//! The first consumer's role is recorded with a conditional write, so that all instances agree on it. The partitions of
//! a topic share one record.

use std::io;

use weir_bucket::Bucket;
use weir_filter::{RoleRecord, Successor};
use weir_types::TopicName;

use crate::claims::write;
use crate::facts;
use crate::records::Records;
use crate::stores::{WRITE_TIMEOUT, blocking, request, store_is_down};

/// `None` stands for clients without a role.
type Role = Option<String>;

/// The folders of the first roles, and of their successors.
pub(crate) const FOLDERS: [&str; 2] = ["subscription-roles", "subscription-successors"];

/// Returns the objects of the first role and of its successors.
fn objects(topic: &TopicName, subscription: &str) -> [String; 2] {
    let key = facts::key(&topic.base(), subscription);
    FOLDERS.map(|folder| format!("{folder}/{key}"))
}

impl Records {
    /// Returns the roles that a subscription has recorded. If it has none yet, it gets `claim`, if that is given. While
    /// the store is down, the answer is the last one that this instance has had.
    ///
    /// # Errors
    /// Fails if there is no such answer, or the data directory cannot be used.
    pub async fn role(
        &self,
        topic: &TopicName,
        subscription: &str,
        claim: Option<Role>,
    ) -> io::Result<Option<RoleRecord>> {
        let [first, successors] = objects(topic, subscription);
        // An empty list is stored too, so that an outage finds an answer in the data directory.
        let none = claim.as_ref().map(|_| Vec::new());
        let (first, successors) =
            tokio::join!(self.stores.claim(first, claim), self.stores.claim(successors, none));
        let Some(first) = first? else { return Ok(None) };
        // A data directory of an earlier release has no list.
        Ok(Some(RoleRecord { first, successors: successors.ok().flatten().unwrap_or_default() }))
    }

    /// Replaces the successors of a subscription's role.
    ///
    /// # Errors
    /// Fails if the store or the data directory cannot be written.
    pub async fn set_successors(
        &self,
        topic: &TopicName,
        subscription: &str,
        successors: Vec<Successor>,
    ) -> io::Result<()> {
        let [_, object] = objects(topic, subscription);
        self.write_both(move |bucket| write(bucket, &object, Some(&successors))).await
    }

    /// Sets the role that a subscription serves, or with `None` leaves it to the next consumer.
    ///
    /// # Errors
    /// Fails if the store or the data directory cannot be written.
    pub async fn set_role(
        &self,
        topic: &TopicName,
        subscription: &str,
        role: Option<Role>,
    ) -> io::Result<()> {
        let [first, successors] = objects(topic, subscription);
        let set = move |bucket: &Bucket| {
            bucket.delete(&successors).and_then(|()| write(bucket, &first, role.as_ref()))
        };
        self.write_both(set).await
    }

    /// Writes to the store, and then to the data directory.
    async fn write_both(
        &self,
        set: impl Fn(&Bucket) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<()> {
        let _permit = self.stores.operations.acquire().await;
        request(&self.replica, WRITE_TIMEOUT, set.clone()).await.ok_or_else(store_is_down)?;
        blocking(&self.stores.local, set).await
    }
}
