//! A limit on events per minute for each of many peers or roles.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum number of peers and roles that one limit tracks. Further ones are not limited until others have rested.
const MAX_TRACKED: usize = 100_000;

const MINUTE: Duration = Duration::from_secs(60);

/// A refusal because of a rate limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many {what}: the limit is {limit} a minute ({key}); try again in {} s", self.retry_seconds())]
pub struct RateLimited {
    what: &'static str,
    key: &'static str,
    limit: u32,
    wait: Duration,
}

impl RateLimited {
    /// Returns the time until the next attempt is allowed, rounded up to whole seconds.
    pub fn retry_seconds(&self) -> u64 {
        self.wait.as_secs() + 1
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Role(Arc<str>),
    Network(IpAddr),
}

impl From<IpAddr> for Subject {
    /// One IPv6 host usually has a whole /64 network.
    fn from(ip: IpAddr) -> Self {
        Self::Network(match ip.to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip @ IpAddr::V4(_) => ip,
        })
    }
}

/// Allows a minute's events at once, and then one at each even interval.
pub(crate) struct RateLimit {
    what: &'static str,
    key: &'static str,
    per_minute: u32,
    state: Mutex<State>,
}

struct State {
    /// When each subject's events will have been paid off.
    rested: HashMap<Subject, Instant>,
    swept: Instant,
}

impl RateLimit {
    /// A limit of 0 allows everything. `what` and `key` appear in refusals.
    pub(crate) fn new(what: &'static str, key: &'static str, per_minute: u32) -> Self {
        Self {
            what,
            key,
            per_minute,
            state: Mutex::new(State { rested: HashMap::new(), swept: Instant::now() }),
        }
    }

    /// Checks whether one more event is allowed, without counting it.
    pub(crate) fn check(&self, subject: &Subject, now: Instant) -> Result<(), RateLimited> {
        let Some(rested) = self.state.lock().rested.get(subject).copied() else { return Ok(()) };
        match (rested.saturating_duration_since(now) + MINUTE / self.per_minute).saturating_sub(MINUTE) {
            Duration::ZERO => Ok(()),
            wait => Err(RateLimited { what: self.what, key: self.key, limit: self.per_minute, wait }),
        }
    }

    pub(crate) fn count(&self, subject: Subject, now: Instant) {
        let Some(cost) = MINUTE.checked_div(self.per_minute) else { return };
        let mut state = self.state.lock();
        if now >= state.swept + MINUTE {
            state.rested.retain(|_, rested| *rested > now);
            state.swept = now;
        }
        if state.rested.len() < MAX_TRACKED || state.rested.contains_key(&subject) {
            let rested = state.rested.entry(subject).or_insert(now);
            *rested = now.max(*rested) + cost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Subject {
        text.parse::<IpAddr>().unwrap().into()
    }

    #[test]
    fn allows_a_burst_and_then_an_even_rate() {
        let (limit, start, peer) =
            (RateLimit::new("tries", "test.key", 3), Instant::now(), address("10.0.0.1"));
        for _ in 0..3 {
            limit.check(&peer, start).unwrap();
            limit.count(peer.clone(), start);
        }
        let refused = limit.check(&peer, start + Duration::from_millis(500)).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "too many tries: the limit is 3 a minute (test.key); try again in 20 s"
        );
        limit.check(&address("10.0.0.2"), start).unwrap();
        limit.check(&peer, start + Duration::from_secs(20)).unwrap();
    }

    #[test]
    fn zero_disables_the_limit() {
        let (limit, now, peer) =
            (RateLimit::new("tries", "test.key", 0), Instant::now(), address("10.0.0.1"));
        limit.count(peer.clone(), now);
        limit.check(&peer, now).unwrap();
    }

    #[test]
    fn addresses_of_one_host_share_a_limit() {
        assert!(
            address("2001:db8::1") == address("2001:db8::2")
                && address("2001:db8::1") != address("2001:db9::1")
        );
        assert!(address("::ffff:10.0.0.1") == address("10.0.0.1"));
    }
}
