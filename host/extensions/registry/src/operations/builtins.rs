//! Changes to built-in extensions, which are neither stored nor loaded.

use std::sync::Arc;

use weir_types::{ClassName, Key};

use crate::builtin::Builtin;
use crate::candidate::Candidate;
use crate::entry::Entry;
use crate::options::TrialRule;
use crate::records::{Registration, StoredCandidate, VersionRecord};
use crate::state::State;
use crate::trial::RunningTrial;
use crate::trial_policy::trial_kind;
use crate::version::Version;

pub(crate) fn put_builtin(state: &State, builtin: Builtin) {
    let version = Version::new(Arc::new(builtin), "", None)
        .expect("a built-in declares a kind and a valid JSON Schema");
    state.totals.enroll(&version);
    let description = version.description();
    let key = Key::installed(description.class.clone());
    let record = VersionRecord::built_in(description);
    let config = state.lock().configs.get(&key.class).cloned();
    let entry = Entry::new(Registration::first(key, record), Ok(Arc::new(version)), config);
    state.lock().swap(|table| table.put(entry));
}

pub(crate) fn remove_builtin(state: &State, class: &ClassName) -> bool {
    let key = Key::installed(class.clone());
    let writer = state.lock();
    let is_present = state.classes.get(&key).is_some_and(|entry| entry.is_built_in());
    if is_present {
        writer.swap(|table| table.remove(&key));
    }
    is_present
}

pub(crate) fn put_built_in_candidate(state: &State, builtin: Builtin) {
    let version = Version::new(Arc::new(builtin), "", None).expect("a built-in has a valid JSON Schema");
    let class = version.description().class.clone();
    let entry = state.classes.installed(&class).expect("the class has an active version");
    let stored = StoredCandidate { record: VersionRecord::built_in(version.description()), config: None };
    let candidate = Candidate::new(class, stored, Ok(Arc::new(version)), entry.config.as_ref());
    let entry = Entry { candidate: Some(candidate), ..Entry::clone(&entry) };
    state.lock().swap(|table| table.put(entry));
}

pub(crate) fn put_on_trial(state: &State, builtin: Builtin, rule: TrialRule) {
    let class = builtin.description.class.clone();
    let before = state.classes.installed(&class).expect("the class is already registered");
    put_builtin(state, builtin);
    let entry = state.classes.installed(&class).expect("the built-in was just added");
    let last_good = before.last_good().expect("a built-in is always loaded");
    let kind = trial_kind(|kind| last_good.version.implements(kind))
        .expect("a version implements at least one kind");
    let trial = RunningTrial::start(&Key::installed(class), kind, false, rule, last_good, &state.trials.end);
    let entry = Entry { trial: Some(trial), ..Entry::clone(&entry) };
    state.lock().swap(|table| table.put(entry));
}
