//! Version tracking for group members that send different filter versions, as during a rolling deployment.
//!
//! Each member resends its version every 30 seconds. Of two versions, the one first seen later is the
//! successor. The older one is not reactivated while a live member sends the successor. This state is not
//! persisted: for one member timeout after startup, the active version is assumed to have a live member that
//! has not resent it yet.

use std::collections::{HashMap, HashSet};
use std::time::{Instant, SystemTime};

use weir_filter::MEMBER_TIMEOUT;
use weir_registry::{GroupRegistration, MAX_GROUPS};
use weir_types::Scope;

/// Maximum number of versions tracked per group. The oldest are dropped first.
const MAX_VERSIONS: usize = 16;

/// Placeholder ID for the members that existed before startup.
const PRE_START_MEMBER: u64 = u64::MAX;

/// Placeholder ID for the members that send to other instances.
const REMOTE_MEMBER: u64 = u64::MAX - 1;

pub(super) struct Members {
    started: Instant,
    /// The versions of each `topic@group`, in order of arrival.
    groups: HashMap<String, Vec<Version>>,
    /// All members that have sent a version. Most connections never do.
    known: HashSet<u64>,
}

/// A version that members of a group send or have sent.
struct Version {
    /// Class and digest.
    name: String,
    /// When any member last sent it.
    last_sent: Instant,
    /// The members that send it, each with the time of its last upload.
    senders: HashMap<u64, Instant>,
    /// With shared state, the activation that has been taken into account.
    activated: Option<SystemTime>,
}

impl Version {
    fn new(name: String, now: Instant) -> Self {
        Self { name, last_sent: now, senders: HashMap::new(), activated: None }
    }

    fn has_live_sender(&self, now: Instant) -> bool {
        self.senders.values().any(|last_sent| now.saturating_duration_since(*last_sent) < MEMBER_TIMEOUT)
    }

    fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_sent) >= MEMBER_TIMEOUT
    }
}

impl Members {
    pub(super) fn new(now: Instant) -> Self {
        Self { started: now, groups: HashMap::new(), known: HashSet::new() }
    }

    /// Records that a member sent `version`. Returns whether it is active or may be activated.
    pub(super) fn record_upload(
        &mut self,
        group: &Scope,
        version: &str,
        active: Option<&GroupRegistration>,
        member: u64,
        now: Instant,
    ) -> bool {
        self.known.insert(member);
        let versions = self.versions(group, active, now);
        let current = active.map(name);
        let is_current = |name: &str| current.as_deref() == Some(name);
        versions.retain(|known| is_current(&known.name) || !known.is_expired(now));
        for other in versions.iter_mut().filter(|other| other.name != version) {
            // The member has switched to this version.
            other.senders.remove(&member);
        }
        let at = versions.iter().position(|known| known.name == version).unwrap_or_else(|| {
            versions.push(Version::new(version.to_owned(), now));
            let surplus = versions.len().saturating_sub(MAX_VERSIONS);
            versions.drain(..surplus);
            versions.len() - 1
        });
        versions[at].last_sent = now;
        versions[at].senders.insert(member, now);
        !is_superseded(versions, version, active, now)
    }

    /// Records whether members send the active version to other instances. One of those may have activated it, so a
    /// new activation makes it the successor of all known versions.
    pub(super) fn record_remote(
        &mut self,
        group: &Scope,
        active: &GroupRegistration,
        is_sent: bool,
        now: Instant,
    ) {
        let (versions, current) = (self.versions(group, Some(active), now), name(active));
        if !versions.iter().any(|known| known.name == current && known.activated == Some(active.since)) {
            let known = versions.iter().position(|known| known.name == current).map(|at| versions.remove(at));
            let mut version = known.unwrap_or_else(|| Version::new(current.clone(), now));
            // The member that activated it may not be in a report yet.
            if !version.has_live_sender(now) && active.since.elapsed().unwrap_or_default() < MEMBER_TIMEOUT {
                version.senders.insert(PRE_START_MEMBER, now);
            }
            for previous in initial_versions(active, now) {
                if previous.name != current && !versions.iter().any(|known| known.name == previous.name) {
                    versions.insert(0, previous);
                }
            }
            versions.push(Version { activated: Some(active.since), ..version });
        }
        for version in versions.iter_mut().filter(|known| known.name == current) {
            match is_sent {
                true => version.senders.insert(REMOTE_MEMBER, now),
                false => version.senders.remove(&REMOTE_MEMBER),
            };
        }
    }

    fn versions(
        &mut self,
        group: &Scope,
        active: Option<&GroupRegistration>,
        now: Instant,
    ) -> &mut Vec<Version> {
        let group = group.group().unwrap_or_default();
        if self.groups.len() >= MAX_GROUPS && !self.groups.contains_key(group) {
            self.groups.retain(|_, versions| versions.iter().any(|version| !version.is_expired(now)));
        }
        let just_started = now.saturating_duration_since(self.started) < MEMBER_TIMEOUT;
        self.groups.entry(group.to_owned()).or_insert_with(|| match active {
            Some(active) if just_started => initial_versions(active, now),
            _ => Vec::new(),
        })
    }

    /// Returns whether the active version is a successor of `version` and a live member sends it.
    pub(super) fn is_superseded(
        &self,
        group: &Scope,
        version: &str,
        active: Option<&GroupRegistration>,
        now: Instant,
    ) -> bool {
        let versions = self.groups.get(group.group().unwrap_or_default());
        versions.is_some_and(|versions| is_superseded(versions, version, active, now))
    }

    /// Returns whether the members that sent `version` now send another.
    pub(super) fn is_withdrawn(&self, group: &Scope, version: &str, now: Instant) -> bool {
        let versions = self.groups.get(group.group().unwrap_or_default()).into_iter().flatten();
        let mut sent = versions.filter(|known| known.has_live_sender(now)).peekable();
        sent.peek().is_some() && sent.all(|known| known.name != version)
    }

    pub(super) fn remove(&mut self, member: u64) {
        if self.known.remove(&member) {
            for version in self.groups.values_mut().flatten() {
                version.senders.remove(&member);
            }
        }
    }
}

fn is_superseded(
    versions: &[Version],
    version: &str,
    active: Option<&GroupRegistration>,
    now: Instant,
) -> bool {
    let current = active.map(name);
    let mut later = versions.iter().skip_while(|known| known.name != version).skip(1);
    later.any(|later| current.as_ref() == Some(&later.name) && later.has_live_sender(now))
}

/// Returns the name of a registration's active version: its class and digest.
pub(super) fn name(registration: &GroupRegistration) -> String {
    format!("{} {}", registration.key.class, registration.sha256)
}

fn initial_versions(active: &GroupRegistration, now: Instant) -> Vec<Version> {
    let previous = |sha256| Version::new(format!("{} {sha256}", active.key.class), now);
    let mut versions: Vec<Version> = active.previous_digests.iter().rev().map(previous).collect();
    let mut current = Version::new(name(active), now);
    current.senders.insert(PRE_START_MEMBER, now);
    versions.push(current);
    versions
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use weir_types::{ClassName, Key};

    use super::*;

    const RESEND_INTERVAL: Duration = Duration::from_secs(30);

    /// A simulated group that activates every version that it is allowed to.
    struct Group {
        members: Members,
        active: Option<GroupRegistration>,
        now: Instant,
    }

    impl Group {
        fn new() -> Self {
            let now = Instant::now();
            Self { members: Members::new(now), active: None, now: now + MEMBER_TIMEOUT }
        }

        fn sends(&mut self, member: u64, version: &str) -> &str {
            let scope = Scope::of_group("T", "G");
            let name = format!("a.F {version}");
            if self.members.record_upload(&scope, &name, self.active.as_ref(), member, self.now) {
                let predecessors =
                    self.active.iter().map(|registration| registration.sha256.clone()).collect();
                self.active = Some(GroupRegistration {
                    key: Key { scope, class: ClassName::new("a.F").unwrap() },
                    refers_to: None,
                    sha256: version.to_owned(),
                    since: SystemTime::now(),
                    previous_digests: predecessors,
                });
            }
            &self.active.as_ref().unwrap().sha256
        }
    }

    #[test]
    fn successor_stays_active_while_a_member_sends_it() {
        let mut group = Group::new();
        assert_eq!(group.sends(1, "old"), "old");
        assert_eq!(group.sends(2, "old"), "old");
        assert_eq!(group.sends(3, "new"), "new");
        for _ in 0..10 {
            group.now += RESEND_INTERVAL;
            assert_eq!(group.sends(1, "old"), "new");
            assert_eq!(group.sends(3, "new"), "new");
        }
        assert_eq!(group.sends(1, "new"), "new");
        group.members.remove(3);
        assert_eq!(group.sends(2, "old"), "new", "member 1 now sends the new version");
    }

    #[test]
    fn older_version_is_reactivated_when_successor_has_no_sender() {
        let mut group = Group::new();
        group.sends(1, "old");
        group.sends(1, "new");
        assert_eq!(group.sends(1, "old"), "old", "no member sends the new version any more");
        assert_eq!(group.sends(2, "new"), "new", "the new version can be activated again");
        group.members.remove(2);
        assert_eq!(group.sends(1, "old"), "old");
        // The member reconnects under a new ID.
        assert_eq!(group.sends(3, "new"), "new");
        group.now += MEMBER_TIMEOUT;
        assert_eq!(group.sends(1, "old"), "old", "the sender of the new version timed out");
    }

    #[test]
    fn version_activated_by_another_instance_stays_while_it_is_sent_there() {
        let mut group = Group::new();
        group.sends(1, "old");
        group.active.as_mut().unwrap().sha256 = "new".to_owned();
        let mut resend = |after, is_sent_elsewhere| {
            group.now += after;
            let (scope, active) = (Scope::of_group("T", "G"), group.active.clone().unwrap());
            group.members.record_remote(&scope, &active, is_sent_elsewhere, group.now);
            group.sends(1, "old").to_owned()
        };
        assert_eq!(resend(Duration::ZERO, false), "new", "the other instance has not reported yet");
        for _ in 0..10 {
            assert_eq!(resend(RESEND_INTERVAL, true), "new");
        }
        assert_eq!(resend(RESEND_INTERVAL, false), "old");
    }

    #[test]
    fn active_version_has_grace_period_after_startup() {
        let mut group = Group::new();
        group.sends(1, "old");
        group.sends(2, "new");
        group.members = Members::new(group.now);
        assert_eq!(group.sends(3, "old"), "new");
        group.now += RESEND_INTERVAL;
        assert_eq!(group.sends(4, "newer"), "newer");
        group.members = Members::new(group.now);
        group.now += MEMBER_TIMEOUT;
        assert_eq!(group.sends(3, "new"), "new", "no member resent the active version");
    }
}
