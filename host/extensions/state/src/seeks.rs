//! The seeks in a subscription's record. A client drops the first indexes of the entry that it has sought, also after it
//! has reconnected to another instance.
//!
//! Each seek is an empty object whose name says everything, so consumers never replace each other's. One that has become
//! obsolete only causes duplicates.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::debug;
use weir_bucket::Bucket;
use weir_registry::digest_of;
use weir_types::{Position, TopicName};

use crate::facts::{self, FOLDER, Fact};
use crate::records::Records;
use crate::stores::{WRITE_TIMEOUT, blocking, request};

/// Number of seeks that a record keeps. The oldest are deleted.
pub(crate) const MAX_SEEKS: usize = 256;

/// A consumer's seek to a message id. Seeks are ordered by their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seek {
    nanoseconds: u64,
    /// The hash of the consumer's name.
    consumer: u64,
    /// The entry.
    pub position: Position,
    /// The most slots of that entry that the client drops.
    pub slots: u32,
}

impl Seek {
    /// Describes a seek that the consumer with this name makes now.
    pub fn new(consumer: &str, position: Position, slots: u32) -> Self {
        let nanoseconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        Self { nanoseconds, consumer: hash(consumer), position, slots }
    }

    /// Returns whether a consumer with this name has made it.
    pub fn is_of(&self, consumer: &str) -> bool {
        self.consumer == hash(consumer)
    }

    pub(crate) fn name(self) -> String {
        let Self { nanoseconds, consumer, position: Position { ledger, entry }, slots } = self;
        format!("seek-{nanoseconds}-{consumer}-{ledger}-{entry}-{slots}")
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.strip_prefix("seek-")?.split('-');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        let (nanoseconds, consumer, position) =
            (next()?, next()?, Position { ledger: next()?, entry: next()? });
        Some(Self { nanoseconds, consumer, position, slots: next()?.try_into().ok()? })
    }

    pub(crate) fn fact(self, key: &str) -> Fact {
        Fact { key: key.to_owned(), name: self.name(), content: Vec::new() }
    }
}

fn hash(consumer: &str) -> u64 {
    u64::from_str_radix(&digest_of(consumer.as_bytes())[..16], 16).expect("a digest is hexadecimal")
}

impl Records {
    /// Adds a seek, as [`mark`](Self::mark) adds a mark.
    ///
    /// # Errors
    /// Fails if neither the store nor the data directory can be written.
    pub async fn add_seek(&self, topic: &TopicName, subscription: &str, seek: Seek) -> io::Result<()> {
        let _permit = self.stores.operations.acquire().await;
        self.write(seek.fact(&facts::key(topic, subscription))).await
    }

    /// Removes seeks that later ones have replaced. A failure leaves them.
    pub async fn remove_seeks(&self, topic: &TopicName, subscription: &str, seeks: Vec<Seek>) {
        let _permit = self.stores.operations.acquire().await;
        self.delete_seeks(&facts::key(topic, subscription), seeks).await;
    }

    pub(crate) async fn delete_seeks(&self, key: &str, seeks: Vec<Seek>) {
        if seeks.is_empty() {
            return;
        }
        let names = Vec::from_iter(seeks.iter().map(|seek| format!("{FOLDER}/{key}/{}", seek.name())));
        let delete = move |bucket: &Bucket| names.iter().try_for_each(|name| bucket.delete(name));
        request(&self.replica, WRITE_TIMEOUT, delete.clone()).await;
        if let Err(error) = blocking(&self.stores.local, delete).await {
            debug!(%error, "cannot delete an obsolete seek in storage.data");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_name_of_a_seek() {
        let seek = Seek::new("", Position { ledger: u64::MAX, entry: 0 }, u32::MAX);
        assert_eq!(Seek::parse(&seek.name()), Some(seek));
        weir_fuzz::fuzz(&[seek.name().into()], |bytes, _| {
            let parsed = Seek::parse(&String::from_utf8_lossy(bytes));
            assert_eq!(parsed.and_then(|seek| Seek::parse(&seek.name())), parsed);
        });
    }
}
