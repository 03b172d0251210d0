//! What RocketMQ groups register for themselves, and which filter judges for them.
//!
//! A consumer sends its filter again every thirty seconds, to whoever filters for it (request 302). What it sends is
//! read in `body`; members of a group that send different versions, while one takes the place of the other, are in
//! `members`; what comes of it goes through the one door, [`Extensions::register`], under the group's own key.
//!
//! Who judges for a group on a topic: what it registered; else the installed extension of the class that its
//! consumers name; else what is bound to it. As long as there is nothing of all that, nothing is delivered.

mod body;
mod members;
mod turns;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;
use weir_extension::{
    ClassName, Extensions, Kind, MAX_GROUPS, OfGroup, Reference, RegisterError, Registered, Scope, Source,
    Unavailable, digest_of,
};

pub use body::BodyError;
use members::Members;
use turns::Turns;

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::{Bindings, Entry};
use crate::chain::Chain;

/// The filters of all groups.
pub struct GroupFilters {
    bindings: Arc<Bindings>,
    /// Artifacts are taken from consumers. If not, they may name what is installed.
    uploads: bool,
    /// Who sends what. Held for moments.
    members: Mutex<Members>,
    turns: Turns,
    /// By `topic@group`. Held for moments.
    chains: Mutex<HashMap<String, Known>>,
    /// By `topic@group`: what was refused last. Held for moments.
    refused: Mutex<HashMap<String, Refusal>>,
    /// By `topic@group`: the class that is missing, once that was told. Held for moments.
    missing: Mutex<HashMap<String, ClassName>>,
    /// Tells whoever waits for a filter that one may have come.
    changed: watch::Sender<()>,
}

/// What was refused of a group: it comes again every thirty seconds.
struct Refusal {
    /// Class and digest.
    version: String,
    reason: String,
    again: Again,
}

/// When what was refused is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Again {
    /// When it comes.
    Always,
    /// Nothing else has to do with it: the same would be refused again.
    Never,
    After(Instant),
}

/// What cannot be loaded is left alone for so many times as long as it took to find out: compiling it over and over again
/// would keep a processor busy …
const REST: u32 = 10;
/// … and at least for this long, since each member of a group sends it.
const SHORTEST_REST: Duration = Duration::from_secs(60);

impl Again {
    /// Of what was tried for so long, until now.
    fn of(error: &GroupError, took: Duration, now: Instant) -> Self {
        match error {
            error if error.is_for_good() => Self::Never,
            // For want of time, memory or disk, maybe.
            GroupError::Register(RegisterError::Refused(_)) => {
                Self::After(now + (took * REST).max(SHORTEST_REST))
            }
            _ => Self::Always,
        }
    }

    fn is_now(self, now: Instant) -> bool {
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::After(rested) => now >= rested,
        }
    }
}

/// A chain, and what it was found by.
struct Known {
    generations: (u64, u64),
    named: Option<ClassName>,
    chain: Arc<Chain>,
}

/// What a consumer registers.
#[derive(Clone, Debug)]
pub struct Upload {
    /// The topic.
    pub topic: String,
    /// Its group.
    pub group: String,
    /// The class that it names.
    pub class: String,
    /// What came along.
    pub body: Bytes,
    /// Which consumer it is: a number for as long as its connection is open, see [`GroupFilters::gone`].
    pub member: u64,
    /// Who sent it, for the listing.
    pub from: String,
    /// What it has taken the place of elsewhere, as [`GroupFilters::before`] gave it there.
    pub before: Vec<String>,
}

/// What a registration did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Taken {
    /// It is in force.
    InForce(Registered),
    /// Another version stays active: a member of the group sends it as the successor, or the upload may not replace it.
    Superseded,
}

/// Why a registration was refused. What was in force stays.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The class has a name that is none.
    #[error("{0}")]
    Class(String),
    /// What came along is nothing that is taken.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The door did not take it.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// The same was refused before, for this reason.
    #[error("{0}")]
    Again(String),
}

impl GroupError {
    /// Whether it lies in what was sent alone.
    fn is_for_good(&self) -> bool {
        match self {
            Self::Class(_) | Self::Body(_) | Self::Again(_) => true,
            Self::Register(error) => matches!(
                error,
                RegisterError::NotAnArtifact(_)
                    | RegisterError::NativeOverSocket
                    | RegisterError::OtherClass { .. }
                    | RegisterError::WrongKind { .. }
                    | RegisterError::TooLarge { .. }
            ),
        }
    }
}

/// Nothing judges for a group, so nothing is delivered to it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no filter judges for {group}: {reason}")]
pub struct Unfiltered {
    /// `topic@group`.
    pub group: String,
    /// What is known of why.
    pub reason: String,
    /// Something may judge after this time, also if nothing changes.
    pub again: Option<Duration>,
}

impl GroupFilters {
    /// For the groups of one broker. With `uploads`, components are taken from consumers; without, consumers can
    /// only name what is installed.
    pub fn new(bindings: Arc<Bindings>, uploads: bool) -> Arc<Self> {
        let changed = watch::Sender::new(());
        let tell = changed.clone();
        bindings.extensions().on_change(move || tell.send_modify(|()| {}));
        Arc::new(Self {
            bindings,
            uploads,
            members: Mutex::new(Members::new(Instant::now())),
            turns: Turns::default(),
            chains: Mutex::default(),
            refused: Mutex::default(),
            missing: Mutex::default(),
            changed,
        })
    }

    fn extensions(&self) -> &Arc<Extensions> {
        self.bindings.extensions()
    }

    /// Takes what a consumer registers. What is in force already costs a look at its digest.
    ///
    /// Blocks while a component is compiled; call it off the async threads.
    ///
    /// # Errors
    /// What was in force stays then.
    pub fn register(&self, upload: &Upload) -> Result<Taken, GroupError> {
        self.register_with(upload, true)
    }

    /// As [`register`](Self::register), for an upload that declares the checksum 0: it never replaces the group's
    /// registration. Source: RocketMQ 4.2 `FilterClassManager.registerFilterClass`.
    ///
    /// # Errors
    /// As `register`, if the group has no registration.
    pub fn register_if_absent(&self, upload: &Upload) -> Result<Taken, GroupError> {
        self.register_with(upload, false)
    }

    fn register_with(&self, upload: &Upload, may_replace: bool) -> Result<Taken, GroupError> {
        let scope = Scope::of_group(&upload.topic, &upload.group);
        let name = scope.group().unwrap_or_default();
        let class = ClassName::new(&upload.class).map_err(GroupError::Class)?;
        let read = match self.uploads {
            true => body::artifact(&upload.body, &class).map_err(GroupError::from),
            false => Ok(body::reference(&upload.body, &class)),
        };
        let version = format!("{class} {}", digest_of(read.as_ref().unwrap_or(&upload.body)));
        // What one stands for may be installed by now.
        let is_reference = read.as_ref().is_ok_and(|bytes| Reference::is_one(bytes));
        let is_kept_out = |active: Option<&OfGroup>| {
            !may_replace && active.is_some_and(|active| members::name(active, &active.sha256) != version)
        };

        let active = self.extensions().of_group(&scope);
        if is_kept_out(active.as_ref()) {
            return Ok(Taken::Superseded);
        }
        self.check_not_refused(name, &version)?;
        let Upload { before, member, from, .. } = upload;
        if read.is_ok()
            && !self.members.lock().sends(&scope, &version, before, active.as_ref(), *member, Instant::now())
        {
            return Ok(Taken::Superseded);
        }
        let _turn = match (self.turns.try_take(name), &read) {
            (Some(turn), _) => Some(turn),
            (None, Err(_)) => None,
            // Members that resend the active version do not wait for another member's compilation.
            (None, Ok(bytes)) => match self.extensions().already_registered(&scope, &class, bytes) {
                Some(registered) => return Ok(Taken::InForce(registered)),
                None => Some(self.turns.take(name)),
            },
        };

        // Another member may have had its turn since the checks above.
        let (active, began) = (self.extensions().of_group(&scope), Instant::now());
        if is_kept_out(active.as_ref())
            || self.members.lock().is_superseded(&scope, &version, active.as_ref(), began)
        {
            return Ok(Taken::Superseded);
        }
        self.check_not_refused(name, &version)?;
        let taken = read.and_then(|bytes| {
            let source = Source::Group { group: scope.clone(), class, bytes, from: from.clone() };
            Ok(Taken::InForce(self.extensions().register(source)?))
        });
        if let Err(error) = &taken {
            let reason = error.to_string();
            let mut refused = self.refused.lock();
            let known =
                refused.get(name).is_some_and(|known| known.version == version && known.reason == reason);
            if !known {
                let meanwhile = match self.extensions().of_group(&scope) {
                    Some(_) => "what was in force stays",
                    None => "unless something else filters for the group, its pulls wait",
                };
                warn!(group = name, from = upload.from, reason, "a filter was refused; {meanwhile}");
            }
            if refused.len() < MAX_GROUPS || refused.contains_key(name) {
                let again = match is_reference {
                    true => Again::Always,
                    false => Again::of(error, began.elapsed(), Instant::now()),
                };
                refused.insert(name.to_owned(), Refusal { version, reason, again });
            }
        }
        taken
    }

    /// Repeats an earlier refusal of this version, until it is due for another attempt.
    fn check_not_refused(&self, group: &str, version: &str) -> Result<(), GroupError> {
        let stands = |known: &&Refusal| known.version == version && !known.again.is_now(Instant::now());
        match self.refused.lock().get(group).filter(stands) {
            Some(known) => Err(GroupError::Again(known.reason.clone())),
            None => Ok(()),
        }
    }

    /// Whether a group has registered something for itself.
    pub fn has_own(&self, topic: &str, group: &str) -> bool {
        self.extensions().of_group(&Scope::of_group(topic, group)).is_some()
    }

    /// The versions whose place the one in force has taken while members still sent them: for others who filter for the
    /// same group, so that they agree on which came last.
    pub fn before(&self, topic: &str, group: &str) -> Vec<String> {
        let scope = Scope::of_group(topic, group);
        let in_force = self.extensions().of_group(&scope);
        in_force.map_or_else(Vec::new, |in_force| self.members.lock().before(&scope, &in_force))
    }

    /// Takes away what a group has registered for itself, if it has.
    pub fn withdraw(&self, topic: &str, group: &str) {
        let scope = Scope::of_group(topic, group);
        if let Some(own) = self.extensions().of_group(&scope)
            && let Err(error) = self.extensions().remove_from_group(&scope, &own.key.class)
        {
            warn!(group = scope.group(), %error, "a group keeps its filter");
        }
    }

    /// Removes what a group has registered for itself, on all topics.
    ///
    /// # Errors
    /// When a registration cannot be removed from the disk. Others may have been removed.
    pub fn withdraw_group(&self, group: &str) -> Result<(), weir_extension::RemoveError> {
        let suffix = format!("@{group}");
        self.refused.lock().retain(|name, _| !name.ends_with(&suffix));
        for info in self.extensions().list() {
            if let Some(topic) = info.scope.as_deref().and_then(|scope| scope.strip_suffix(&suffix)) {
                self.extensions().remove_from_group(&Scope::of_group(topic, group), &info.class)?;
            }
        }
        Ok(())
    }

    /// A consumer's connection is closed: what only it has sent may be superseded no more.
    pub fn gone(&self, member: u64) {
        self.members.lock().gone(member);
    }

    /// Tells when another filter may judge for some group.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// What judges for a group on a topic; `named` is the class that its consumers name, if that is known.
    ///
    /// Costs two atomic loads and a look-up as long as nothing has changed.
    ///
    /// # Errors
    /// When nothing does: delivery waits.
    pub fn chain(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
    ) -> Result<Arc<Chain>, Unfiltered> {
        // Read first: what changes meanwhile is found the next time.
        let generations = (self.extensions().generation(), self.bindings.generation());
        let scope = Scope::of_group(topic, group);
        let name = scope.group().unwrap_or_default();
        let known = |known: &&Known| known.generations == generations && known.named.as_ref() == named;
        if let Some(known) = self.chains.lock().get(name).filter(known) {
            return Ok(Arc::clone(&known.chain));
        }
        let (binding, entry) = self.binding(&scope, name, named)?;
        let mut chains = self.chains.lock();
        let chain = match chains
            .get(name)
            .filter(|known| **known.chain.binding() == *binding && known.chain.is_bound())
        {
            // With what is known of its filters' failures.
            Some(known) => Arc::clone(&known.chain),
            None => {
                let shadows = Arc::clone(self.bindings.shadows());
                Arc::new(Chain::of_group(binding, shadows, topic, group).of_entry(entry))
            }
        };
        if chains.len() >= MAX_GROUPS && !chains.contains_key(name) {
            // They are found again by whoever needs them.
            chains.clear();
        }
        let known = Known { generations, named: named.cloned(), chain: Arc::clone(&chain) };
        chains.insert(name.to_owned(), known);
        Ok(chain)
    }

    /// As [`chain`](Self::chain), for a pull of a consumer that sends its filter: for so long it may not have come to that
    /// yet, and nothing judges but what its group has registered.
    ///
    /// # Errors
    /// When nothing judges yet: delivery waits.
    pub fn chain_of_pull(
        &self,
        topic: &str,
        group: &str,
        named: Option<&ClassName>,
        awaited: Option<Duration>,
    ) -> Result<Arc<Chain>, Unfiltered> {
        if awaited.is_some() && !self.has_own(topic, group) {
            let reason = "its consumers have sent none yet".to_owned();
            return Err(Unfiltered { group: format!("{topic}@{group}"), reason, again: awaited });
        }
        self.chain(topic, group, named)
    }

    /// Says once of a group that the class which its consumers name is missing: they are told nothing, and wait.
    fn tell_missing(&self, name: &str, class: &ClassName) {
        let mut missing = self.missing.lock();
        if missing.get(name) == Some(class) || missing.len() >= MAX_GROUPS {
            return;
        }
        missing.insert(name.to_owned(), class.clone());
        warn!(group = name, %class, "nothing is delivered to a group: the class that its consumers name is not installed");
    }

    /// What judges for a group, and where the table of bindings has that, if it is from there.
    fn binding(
        &self,
        scope: &Scope,
        name: &str,
        named: Option<&ClassName>,
    ) -> Result<(Arc<Binding>, Option<Weak<Entry>>), Unfiltered> {
        let of = |class: &ClassName| {
            Arc::new(Binding {
                target: Target::Group(name.to_owned()),
                subscription: None,
                filters: vec![FilterRef { class: class.clone(), config: None }],
                on_failure: OnFailure::Withhold,
                origin: Origin::Rest,
            })
        };
        if let Some(own) = self.extensions().of_group(scope) {
            return Ok((of(&own.key.class), None));
        }
        let is_there = |class: &&ClassName| {
            let standing = self.extensions().standing(class, Kind::Filter, None);
            !matches!(standing, Err(Unavailable::Missing { .. }))
        };
        if let Some(installed) = named.filter(is_there) {
            return Ok((of(installed), None));
        }
        self.bindings.of_group(name).map(|(binding, entry)| (binding, Some(entry))).ok_or_else(|| {
            let refused = self.refused.lock().get(name).map(|refused| refused.reason.clone());
            let reason = match (refused, named) {
                (Some(refused), _) => format!("what its consumers sent was refused: {refused}"),
                (None, Some(class)) => {
                    self.tell_missing(name, class);
                    format!(
                        "its consumers have sent none yet, and {class}, which they name, is not installed"
                    )
                }
                (None, None) => "its consumers have sent none yet".to_owned(),
            };
            Unfiltered { group: name.to_owned(), reason, again: None }
        })
    }
}

#[cfg(test)]
mod tests;
