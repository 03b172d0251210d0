//! What kind of consumers a group has behind RocketMQ's proxy, as their requests show.
//!
//! The proxy keeps its clients' heartbeats, and answers no [inquiry](crate::inquiry). It sends each request on any of
//! several connections, which may lead to different instances. So the evidence is kept by group, and each instance posts
//! the groups whose locks it has seen.
//!
//! weir does not test a lock by requesting it: while it held the lock, the broker would dead-letter the group's retries.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::debug;
use weir_tasks::{Problem, contain_async};
use weir_wire::rocketmq::RequestCode;
use weir_wire::rocketmq::header::PullMessage;

use super::Gateway;
use crate::inquiry::{LOCK_RENEWAL_TIMEOUT, MAX_NAME_BYTES};

const FOLDER: &str = "rocketmq/orderly-groups";

/// Interval at which an instance posts new locks, and at which it may read those of the others.
const SHARING_INTERVAL: Duration = Duration::from_secs(1);

/// Time within which a lock is known to all instances.
const SHARING_DELAY: Duration = Duration::from_secs(5);

/// Time for which a request counts as evidence.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(120);

/// A group without a pull for this long is no longer running. The post of its lock outlasts that.
const MAX_PULL_INTERVAL: Duration = Duration::from_secs(30);

/// Time for which the status shows a consumer that got no retry.
const WARNING_LIFETIME: Duration = Duration::from_secs(3600);

/// Maximum number of groups. Further ones stay unidentified.
const MAX_PROXIED_GROUPS: usize = 10_000;

/// The long-poll timeout of Java's push consumer. Its pull consumers ask for 20 seconds.
///
/// Source: RocketMQ `DefaultMQPushConsumerImpl.BROKER_SUSPEND_MAX_TIME_MILLIS`.
const PUSH_SUSPEND_MILLIS: i64 = 15_000;

/// What the requests show about a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Its group locks queues.
    Orderly,
    /// A clustering push consumer whose group locks none.
    Concurrent,
    /// A lock may still come.
    Pending,
    /// A pull or broadcasting consumer, for example. The latter can be orderly without a lock.
    Unidentified,
}

struct Evidence {
    last_request: Instant,
    /// When an orderly consumer would have shown a lock.
    complete_at: Instant,
    last_pull: Option<Instant>,
    last_lock: Option<Instant>,
    /// A broadcasting consumer keeps its offsets to itself.
    last_offset_request: Option<Instant>,
}

fn is_recent(request: Option<Instant>, now: Instant) -> bool {
    request.is_some_and(|at| now < at + EVIDENCE_LIFETIME)
}

/// The groups that have sent requests on connections without heartbeats.
#[derive(Default)]
pub(super) struct ProxiedGroups {
    /// Locked only briefly.
    groups: Mutex<HashMap<String, Evidence>>,
    is_unposted: AtomicBool,
    /// Locked during a read, because other pulls would make the same one.
    posted: tokio::sync::Mutex<Option<Posted>>,
    warning: Problem,
    warned_at: Mutex<Option<Instant>>,
}

struct Posted {
    read_at: Instant,
    /// The orderly groups of all instances, or `None` if the read failed.
    groups: Option<HashSet<String>>,
}

impl ProxiedGroups {
    pub(super) fn record(&self, group: &str, code: RequestCode, now: Instant) {
        use RequestCode::{
            LitePullMessage, LockBatchMq, PullMessage, QueryConsumerOffset, UpdateConsumerOffset,
        };
        // Monitoring tools name a group too, while none of its consumers runs.
        if !matches!(
            code,
            PullMessage | LitePullMessage | LockBatchMq | QueryConsumerOffset | UpdateConsumerOffset
        ) {
            return;
        }
        let mut groups = self.groups.lock();
        if !groups.contains_key(group) && groups.len() < MAX_PROXIED_GROUPS && group.len() <= MAX_NAME_BYTES {
            let complete_at = now + LOCK_RENEWAL_TIMEOUT;
            let evidence = Evidence {
                last_request: now,
                complete_at,
                last_pull: None,
                last_lock: None,
                last_offset_request: None,
            };
            groups.insert(group.to_owned(), evidence);
        }
        let Some(evidence) = groups.get_mut(group) else { return };
        evidence.last_request = now;
        match code {
            // Not every renewal is worth a write to the shared state.
            LockBatchMq if !is_recent(evidence.last_lock, now + EVIDENCE_LIFETIME / 2) => {
                evidence.last_lock = Some(now);
                self.is_unposted.store(true, Ordering::Relaxed);
            }
            QueryConsumerOffset => {
                // An orderly consumer locks a queue before it asks where to start, possibly at another instance.
                let is_starting = evidence.last_pull.is_none_or(|at| now >= at + MAX_PULL_INTERVAL);
                let shared_at = now + SHARING_DELAY;
                evidence.complete_at =
                    if is_starting { shared_at } else { evidence.complete_at.min(shared_at) };
                evidence.last_offset_request = Some(now);
            }
            UpdateConsumerOffset => evidence.last_offset_request = Some(now),
            PullMessage | LitePullMessage => evidence.last_pull = Some(now),
            _ => {}
        }
    }

    /// Decides by the requests that this instance has seen.
    fn kind(&self, pull: &PullMessage, now: Instant) -> Kind {
        let groups = self.groups.lock();
        let Some(evidence) = groups.get(&pull.consumer_group) else { return Kind::Unidentified };
        // Only a clustering push consumer commits with its pulls, but not while its offset is 0.
        let is_clustering_push = pull.has(PullMessage::COMMIT_OFFSET)
            || (pull.suspend_timeout_millis == PUSH_SUSPEND_MILLIS
                && is_recent(evidence.last_offset_request, now));
        if is_recent(evidence.last_lock, now) {
            Kind::Orderly
        } else if now < evidence.complete_at {
            Kind::Pending
        } else if is_clustering_push {
            Kind::Concurrent
        } else {
            Kind::Unidentified
        }
    }

    /// Shows in the status that an unidentified consumer gets no retries.
    pub(super) fn warn(&self, topic: &str, group: &str) {
        *self.warned_at.lock() = Some(Instant::now());
        self.warning.raise(format!(
            "weir cannot tell whether a consumer of {topic}@{group} is orderly or reads its retry topic, as with a \
             broadcasting or pull consumer behind RocketMQ's proxy; its messages without a verdict are dead-lettered \
             without a retry. Give that consumer weir as its name server"
        ));
    }

    fn expire(&self, now: Instant) {
        self.groups.lock().retain(|_, evidence| is_recent(Some(evidence.last_request), now));
        if self.warned_at.lock().take_if(|at| now >= *at + WARNING_LIFETIME).is_some() {
            self.warning.clear();
        }
    }

    fn orderly(&self, now: Instant) -> Vec<String> {
        let groups = self.groups.lock();
        groups.iter().filter(|(_, it)| is_recent(it.last_lock, now)).map(|(name, _)| name.clone()).collect()
    }
}

impl Gateway {
    /// Returns the kind of the consumer that has sent a pull on a connection without heartbeats.
    pub(super) async fn proxied_kind(&self, pull: &PullMessage) -> Kind {
        let kind = self.proxied_groups.kind(pull, Instant::now());
        if kind == Kind::Orderly {
            return kind;
        }
        match self.is_posted_as_orderly(&pull.consumer_group).await {
            Some(true) => Kind::Orderly,
            None if kind == Kind::Concurrent => Kind::Unidentified,
            _ => kind,
        }
    }

    /// Returns `None` if the posts cannot be read.
    async fn is_posted_as_orderly(&self, group: &str) -> Option<bool> {
        let mut posted = self.proxied_groups.posted.lock().await;
        if posted.as_ref().is_none_or(|it| it.read_at.elapsed() >= SHARING_INTERVAL) {
            let read = self.options.stores.posted::<Vec<String>>(FOLDER, EVIDENCE_LIFETIME).await;
            let lists = read.inspect_err(|error| debug!(%error, "cannot read the orderly groups")).ok();
            let groups = lists.map(|lists| lists.into_iter().flatten().collect());
            *posted = Some(Posted { read_at: Instant::now(), groups });
        }
        Some(posted.as_ref()?.groups.as_ref()?.contains(group))
    }

    pub(super) async fn keep_posting_orderly_groups(&self) {
        let (groups, name) = (&self.proxied_groups, self.client_id.replace('@', "-"));
        loop {
            tokio::time::sleep(SHARING_INTERVAL).await;
            groups.expire(Instant::now());
            if !groups.is_unposted.swap(false, Ordering::Relaxed) {
                continue;
            }
            let post = self.options.stores.post(FOLDER, &name, groups.orderly(Instant::now()));
            match contain_async("a post of the orderly groups", post).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => debug!(%error, "cannot record the orderly groups"),
                Err(_logged_panic) => {}
            }
            groups.is_unposted.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use RequestCode::{LockBatchMq as Lock, QueryConsumerOffset as Query, UpdateConsumerOffset as Update};

    use super::*;

    const PULL: RequestCode = RequestCode::PullMessage;

    fn pull(sys_flag: i32, suspend_timeout_millis: i64) -> PullMessage {
        PullMessage { consumer_group: "G".into(), sys_flag, suspend_timeout_millis, ..PullMessage::default() }
    }

    #[test]
    fn requests_show_the_kind_of_a_consumer() {
        let (committing, push, polling) = (pull(7, 15_000), pull(6, 15_000), pull(6, 20_000));
        // The group's requests with their times in seconds, and the pull with its time.
        let cases = [
            ("new", vec![(Query, 0)], &committing, 4, Kind::Pending),
            ("concurrent", vec![(Query, 0)], &committing, 5, Kind::Concurrent),
            ("at offset 0", vec![(Query, 0)], &push, 5, Kind::Concurrent),
            ("orderly", vec![(Lock, 0), (Query, 0)], &committing, 5, Kind::Orderly),
            ("renewing", vec![(Lock, 0), (Lock, 40), (Lock, 80)], &committing, 199, Kind::Orderly),
            ("no longer orderly", vec![(Lock, 0), (PULL, 100)], &committing, 120, Kind::Concurrent),
            ("after a restart", vec![(PULL, 0), (Update, 5)], &committing, 24, Kind::Pending),
            ("orderly after a restart", vec![(PULL, 0), (Lock, 20)], &committing, 25, Kind::Orderly),
            ("concurrent after a restart", vec![(PULL, 0), (Update, 5)], &push, 25, Kind::Concurrent),
            ("back after a pause", vec![(Query, 0), (PULL, 200)], &committing, 201, Kind::Pending),
            (
                "monitored",
                vec![(RequestCode::GetConsumeStats, 0), (PULL, 60)],
                &committing,
                61,
                Kind::Pending,
            ),
            ("restarted", vec![(Query, 0), (PULL, 10), (Query, 100)], &committing, 104, Kind::Pending),
            ("rebalanced", vec![(Query, 0), (PULL, 90), (Query, 100)], &committing, 101, Kind::Concurrent),
            ("broadcasting", vec![(PULL, 0)], &push, 25, Kind::Unidentified),
            ("now broadcasting", vec![(Update, 0), (PULL, 100)], &push, 120, Kind::Unidentified),
            ("pull consumer", vec![(Query, 0), (Update, 5)], &polling, 25, Kind::Unidentified),
            ("not recorded", vec![], &committing, 25, Kind::Unidentified),
        ];
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (name, requests, pull, seconds, kind) in cases {
            let groups = ProxiedGroups::default();
            groups.record("other", Lock, start);
            for (code, seconds) in requests {
                groups.expire(at(seconds));
                groups.record("G", code, at(seconds));
            }
            assert_eq!(groups.kind(pull, at(seconds)), kind, "{name}");
        }
    }

    #[test]
    fn lock_is_posted_again_before_its_post_expires() {
        let (groups, start) = (ProxiedGroups::default(), Instant::now());
        groups.record("concurrent", Query, start);
        let posts = [0, 20, 40, 60, 80].map(|seconds| {
            groups.record("G", Lock, start + Duration::from_secs(seconds));
            groups.is_unposted.swap(false, Ordering::Relaxed)
        });
        assert_eq!(posts, [true, false, false, true, false]);
        assert_eq!(groups.orderly(start + EVIDENCE_LIFETIME), ["G"]);
    }

    #[test]
    fn warning_ends_by_itself() {
        let groups = ProxiedGroups::default();
        groups.warn("T", "G");
        groups.expire(Instant::now());
        assert!(groups.warning.reason().unwrap().contains("T@G"));
        groups.expire(Instant::now() + WARNING_LIFETIME);
        assert_eq!(groups.warning.reason(), None);
    }
}
