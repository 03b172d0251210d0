//! Tenants' shares of the filter workers.
//!
//! Each job's duration is added to the usage of its topic's tenant, and usage decays. Workers take the job of
//! the tenant with the least usage, so waiting tenants get equal time however many jobs each one queues. Jobs
//! without a tenant, such as RocketMQ's, together have one share.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weir_types::Recent;

/// Time in which usage decays to half. A tenant that was idle takes precedence for about this long.
const HALF_LIFE: Duration = Duration::from_millis(500);

/// A tenant is heavy if it has recently used more than this fraction of one thread.
const HEAVY_LOAD: f64 = 0.25;

/// Number of shares beyond which those of light tenants without jobs are dropped.
const MAX_IDLE_SHARES: usize = 1024;

/// A tenant's position among the users of the workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// No other tenant has submitted a job recently.
    Alone,
    Light,
    /// See [`HEAVY_LOAD`].
    Heavy,
}

/// The shares of all tenants.
pub(super) struct Shares {
    origin: Instant,
    permits_per_share: usize,
    /// Held briefly, once per job.
    tenants: Mutex<Tenants>,
}

#[derive(Default)]
struct Tenants {
    shares: HashMap<Option<Arc<str>>, Arc<Share>>,
    recent: Recent<Arc<str>>,
}

/// One tenant's recent usage and queue permits.
pub(super) struct Share {
    /// One permit per queued or running job. A common limit would be a queue that one tenant could fill.
    pub(super) permits: Arc<Semaphore>,
    origin: Instant,
    /// The bits of [`rank`](Self::rank).
    rank: AtomicU64,
}

impl Shares {
    pub(super) fn new(permits_per_share: usize) -> Self {
        Self { origin: Instant::now(), permits_per_share, tenants: Mutex::default() }
    }

    /// Records that a tenant submits a job, and returns its share and standing.
    pub(super) fn enter(&self, tenant: Option<&Arc<str>>, now: Instant) -> (Arc<Share>, Standing) {
        let mut tenants = self.tenants.lock();
        let (Tenants { shares, recent }, key) = (&mut *tenants, tenant.cloned());
        if let Some(tenant) = tenant {
            recent.record(tenant, now);
        }
        let is_alone = !recent.has_other_than(tenant, now);
        if shares.len() > MAX_IDLE_SHARES && !shares.contains_key(&key) {
            shares.retain(|_, share| Arc::strong_count(share) > 1 || share.is_heavy(now));
        }
        let share = Arc::clone(shares.entry(key).or_insert_with(|| {
            let permits = Arc::new(Semaphore::new(self.permits_per_share));
            Arc::new(Share { permits, origin: self.origin, rank: f64::NEG_INFINITY.to_bits().into() })
        }));
        drop(tenants);
        let standing = match is_alone {
            true => Standing::Alone,
            false if share.is_heavy(now) => Standing::Heavy,
            false => Standing::Light,
        };
        (share, standing)
    }
}

impl Share {
    /// Returns the binary logarithm of the usage in seconds, plus the half-lives since `origin`. Decay does not
    /// change it, so shares can be compared without a clock.
    pub(super) fn rank(&self) -> f64 {
        f64::from_bits(self.rank.load(Ordering::Relaxed))
    }

    /// Adds the duration of a job that ended at `now`.
    pub(super) fn charge(&self, used: Duration, now: Instant) {
        let age = self.half_lives(now);
        let add = |bits| (((f64::from_bits(bits) - age).exp2() + used.as_secs_f64()).log2() + age).to_bits();
        self.rank.update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    fn is_heavy(&self, now: Instant) -> bool {
        // The usage of a tenant that always occupies one thread converges to this.
        let one_thread = HALF_LIFE.as_secs_f64() / std::f64::consts::LN_2;
        (self.rank() - self.half_lives(now)).exp2() > HEAVY_LOAD * one_thread
    }

    fn half_lives(&self, now: Instant) -> f64 {
        now.saturating_duration_since(self.origin).div_duration_f64(HALF_LIFE)
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ACTIVITY_WINDOW;

    use super::*;

    #[test]
    fn standing_depends_on_other_tenants_and_on_recent_usage() {
        let (shares, now) = (Shares::new(1), Instant::now());
        let standing = |tenant: &str, now| shares.enter(Some(&tenant.into()), now).1;
        shares.enter(Some(&"red".into()), now).0.charge(HALF_LIFE, now);
        // A job without a tenant is no other tenant.
        assert_eq!(shares.enter(None, now).1, Standing::Light);
        assert_eq!(standing("red", now), Standing::Alone);
        assert_eq!([standing("blue", now), standing("red", now)], [Standing::Light, Standing::Heavy]);
        let later = now + 4 * ACTIVITY_WINDOW;
        assert_eq!([standing("blue", later), standing("red", later)], [Standing::Alone, Standing::Light]);
    }

    #[test]
    fn only_shares_that_matter_are_kept() {
        let (shares, now) = (Shares::new(1), Instant::now());
        let enter = |tenant: &str| shares.enter(Some(&tenant.into()), now);
        let (with_job, _) = enter("waiting");
        enter("heavy").0.charge(HALF_LIFE, now);
        (0..3 * MAX_IDLE_SHARES).for_each(|n| drop(enter(&n.to_string())));
        assert!(shares.tenants.lock().shares.len() <= MAX_IDLE_SHARES + 1);
        assert!(Arc::ptr_eq(&enter("waiting").0, &with_job));
        assert_eq!(enter("heavy").1, Standing::Heavy);
    }
}
