//! The [outlines](crate::outline) that a trial keeps, from its start until after its rollback.

use std::sync::Arc;

use serde_json::Value;

use super::mark::{Baseline, Substitution, Unchosen};
use crate::entry::Entry;
use crate::outline::{Outline, revision};
use crate::state::State;
use crate::trial::{LastGood, RunningTrial};

/// Outlines today's uses of an entry's class, as if it had this artifact and configuration. A group's own upload has no
/// outline, because no commit changes it together with anything else.
pub(crate) fn outline(
    state: &State,
    entry: &Entry,
    sha256: &str,
    config: Option<&Value>,
) -> Option<Arc<Outline>> {
    let outliner = state.outliner.get().filter(|_| entry.registration.key.is_installed())?;
    let table = Arc::clone(&state.classes.load());
    Some(Arc::new(outliner(entry.class(), &table.revisions_with(entry.class(), sha256, config))))
}

/// Returns the baseline of a trial that begins when this artifact and configuration replace `old`.
pub(crate) fn baseline(
    state: &State,
    old: &Entry,
    trial: Option<&RunningTrial>,
    sha256: &str,
    config: Option<&Value>,
) -> Option<Baseline> {
    let LastGood { sha256: good, config: good_config, .. } = &trial?.last_good;
    // A configuration from an earlier commit stays if a version fails, even if it is still on trial itself.
    let is_first_version = good == old.sha256() && good != sha256;
    let previous_config = if is_first_version { &old.config } else { good_config };
    let is_continued = good != old.sha256() || *previous_config != old.config;
    let outline = match (&old.registration.baseline, old.registration.unconfirmed_rollback()) {
        (Some(running), _) if is_continued => Arc::clone(&running.outline),
        // Today's chains are paused, so the version has not run in them.
        (_, Some(mark)) if may_pause_ordinary_chains(old, &mark) => mark.before,
        _ => outline(state, old, good, previous_config.as_deref())?,
    };
    let restores_config = good == sha256
        || *good_config == old.config
        || (!is_first_version && old.config_before_trial().is_some());
    Some(Baseline { outline, began_with: restores_config.then(|| revision(sha256, config)) })
}

fn may_pause_ordinary_chains(entry: &Entry, mark: &Substitution) -> bool {
    let differs_here = entry.registration.own_uses.as_ref().is_some_and(|own| *own != mark.before);
    mark.unchosen != Unchosen::ConfigOfRequired && (mark.concerns_outlined_chains() || differs_here)
}

/// Returns the mark for `working`, which stays active because `wanted` does not work on this instance.
pub(crate) fn behind(state: &State, working: &Entry, wanted: &Entry) -> Option<Substitution> {
    let before = match &working.registration.behind {
        Some(known) => Arc::clone(&known.before),
        None => outline(state, working, working.sha256(), working.config.as_deref())?,
    };
    let unchosen = Unchosen::new(working.sha256() != wanted.sha256(), working.config != wanted.config);
    Some(Substitution {
        sha256: working.sha256().to_owned(),
        unchosen,
        is_shared: false,
        before,
        after: None,
    })
}

/// Returns the mark for an artifact and a configuration that return because the trial of `failed` has failed.
pub(crate) fn substitution(
    state: &State,
    failed: &Entry,
    sha256: &str,
    config: Option<&Value>,
) -> Option<Substitution> {
    let now = outline(state, failed, sha256, config)?;
    let before = Arc::clone(failed.registration.baseline.as_ref().map_or(&now, |baseline| &baseline.outline));
    let earlier = failed.registration.unconfirmed_rollback().map(|mark| mark.unchosen);
    let has_version = sha256 != failed.sha256() || earlier.is_some_and(Unchosen::has_version);
    let has_config = config != failed.config.as_deref() || earlier.is_some_and(Unchosen::has_config);
    let substitution = Substitution {
        unchosen: Unchosen::new(has_version, has_config),
        is_shared: state.sharing.get().is_some(),
        sha256: sha256.to_owned(),
        before,
        after: None,
    };
    // Until the rollback is published, other instances can still bind the version that has failed.
    if substitution.is_shared {
        return Some(substitution);
    }
    Some(Substitution { after: Some(now), ..substitution }).filter(Substitution::concerns_outlined_chains)
}

/// Returns an entry as it is to be published, given that this instance has the newest bindings. The mark of a rollback is
/// published even if it pauses nothing here, because other instances may have other configuration files.
pub(crate) fn for_publication(state: &State, entry: &Entry) -> Entry {
    let mut published = entry.clone();
    if let Some(open) = published.registration.substitution.as_mut().filter(|mark| mark.after.is_none()) {
        open.after = outline(state, entry, &open.sha256, entry.config.as_deref());
    }
    published
}

/// Returns the [uses on this instance](crate::records::Registration::own_uses), if `new` is the published rollback of
/// what `old` was running.
pub(crate) fn own_uses(state: &State, old: &Entry, new: &Entry) -> Option<Arc<Outline>> {
    let mark = new.registration.unconfirmed_rollback().filter(|mark| mark.after.is_some())?;
    let is_unpublished = old.registration.unconfirmed_rollback().is_some_and(|mark| mark.after.is_none());
    let is_taken_back = old.sha256() != new.sha256() || (old.trial.is_some() && old.config != new.config);
    let is_rollback = is_unpublished || (is_taken_back && mark.unchosen != Unchosen::ConfigOfRequired);
    is_rollback.then(|| outline(state, new, &mark.sha256, new.config.as_deref()))?
}
