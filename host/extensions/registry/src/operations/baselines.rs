//! The [outlines](crate::outline) that a trial keeps, from its start until after its rollback.

use std::sync::Arc;

use serde_json::Value;

use super::automatic::keep_up;
use crate::entry::Entry;
use crate::outline::{Baseline, Outline, Substitution, revision};
use crate::state::State;
use crate::trial::{LastGood, RunningTrial};

/// Outlines today's uses of an entry's class, as if it had this artifact and configuration. A group's own upload has no
/// outline, because no commit changes it together with anything else.
pub(super) fn outline(
    state: &State,
    entry: &Entry,
    sha256: &str,
    config: Option<&Value>,
) -> Option<Arc<Outline>> {
    let outliner = state.outliner.get().filter(|_| entry.registration.key.is_installed())?;
    let table = Arc::clone(&state.table.load());
    Some(Arc::new(outliner(entry.class(), &table.revisions_with(entry.class(), sha256, config))))
}

/// Returns the baseline of a trial that begins when this artifact and configuration replace `old`.
pub(super) fn baseline(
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
    let continued = old.registration.baseline.as_ref().filter(|_| is_continued).map(|it| &it.outline);
    let own_uses = old.registration.own_uses.as_ref();
    let unchosen = old.registration.unconfirmed_rollback().filter(|it| {
        !it.is_required_only
            && (it.concerns_outlined_chains() || own_uses.is_some_and(|own| *own != it.before))
    });
    let earlier = continued.cloned().or(unchosen.map(|it| it.before));
    let outline = earlier.or_else(|| outline(state, old, good, previous_config.as_deref()))?;
    let restores_config = good == sha256
        || *good_config == old.config
        || (!is_first_version && old.config_before_trial().is_some());
    Some(Baseline { outline, began_with: restores_config.then(|| revision(sha256, config)) })
}

/// Returns the mark for an artifact and a configuration that return because the trial of `failed` has failed.
pub(super) fn substitution(
    state: &State,
    failed: &Entry,
    sha256: &str,
    config: Option<&Value>,
) -> Option<Substitution> {
    let now = outline(state, failed, sha256, config)?;
    let before = Arc::clone(failed.registration.baseline.as_ref().map_or(&now, |it| &it.outline));
    let is_config_only = sha256 == failed.sha256()
        && failed.registration.unconfirmed_rollback().is_none_or(|it| it.is_config_only);
    let replaces_config = config != failed.config.as_deref()
        || failed.registration.unconfirmed_rollback().is_some_and(|it| it.replaces_config);
    let substitution = Substitution {
        replaces_config,
        is_required_only: false,
        is_shared: state.sharing.get().is_some(),
        sha256: sha256.to_owned(),
        is_config_only,
        before,
        after: None,
    };
    // Until the rollback is published, other instances can still bind the version that has failed.
    if substitution.is_shared {
        return Some(substitution);
    }
    Some(Substitution { after: Some(now), ..substitution }).filter(Substitution::concerns_outlined_chains)
}

/// Returns the mark that stays when someone chooses another version but no configuration.
pub(super) fn unchosen_config(mark: &Substitution) -> Option<Substitution> {
    mark.for_another_version()
        .filter(|it| it.is_shared || it.after.as_ref().is_none_or(|after| after.is_required))
}

/// Returns an entry as it is to be published, given that this instance has the newest bindings. The mark of a rollback is
/// published even if it pauses nothing here, because other instances may have other configuration files.
pub(super) fn for_publication(state: &State, entry: &Entry) -> Entry {
    let mut published = entry.clone();
    if let Some(open) = published.registration.substitution.as_mut().filter(|it| it.after.is_none()) {
        open.after = outline(state, entry, &open.sha256, entry.config.as_deref());
    }
    published
}

/// Returns the [uses on this instance](crate::records::Registration::own_uses), if `new` is the published rollback of
/// what `old` was running.
pub(super) fn own_uses(state: &State, old: &Entry, new: &Entry) -> Option<Arc<Outline>> {
    let mark = new.registration.unconfirmed_rollback().filter(|it| it.after.is_some())?;
    let is_unpublished = old.registration.unconfirmed_rollback().is_some_and(|it| it.after.is_none());
    let is_taken_back = old.sha256() != new.sha256() || (old.trial.is_some() && old.config != new.config);
    let is_rollback = is_unpublished || (is_taken_back && !mark.is_required_only);
    is_rollback.then(|| outline(state, new, &mark.sha256, new.config.as_deref()))?
}

/// Gives a baseline to the trials that began before the bindings were known: during startup, or in an earlier release.
/// If the configuration file has changed too, the chains in which a plugin file has run are unknown.
pub(crate) fn complete(state: &State, has_new_settings: bool) {
    keep_up(state, |draft| {
        let classes = Arc::clone(&draft.base.table);
        for old in classes.entries().filter(|entry| entry.registration.baseline.is_none()) {
            let found = baseline(state, old, old.trial.as_deref(), old.sha256(), old.config.as_deref());
            let Some(mut found) = found else { continue };
            if has_new_settings && !old.registration.active.is_upload() {
                found.outline = Arc::default();
            }
            let mut entry = Entry::clone(old);
            entry.registration.baseline = Some(found);
            draft.set(entry);
        }
    });
}
