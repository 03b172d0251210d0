//! Status of registered extensions, for the CLI and the REST API.

use serde_json::Map;
use weir_model::{Extension, ExtensionStatus, timestamp};
use weir_types::{Field, Form, Key, Kind};

use crate::candidate::Candidate;
use crate::entry::{Entry, EntryState};
use crate::info::{ExtensionInfo, Substitute};
use crate::records::{Registration, RollbackRecord, VersionRecord};
use crate::state::State;
use crate::substitute::mark::Unchosen;
use crate::substitute::marking::outline;
use crate::trial::RunningTrial;

/// Returns the status of an entry, with its statistics and limits.
pub(crate) fn info_of(state: &State, entry: &Entry) -> ExtensionInfo {
    let Registration { key, active, previous, rolled_back, .. } = &entry.registration;
    let counts = match (key.scope.group(), &entry.opened) {
        (Some(_), Ok(version)) => state.groups.read(key, entry.sha256(), &version.counts()),
        _ => state.totals.of(&key.class, &active.version),
    };
    let compiled = entry.opened.as_ref().ok().and_then(|version| version.code.loaded.compiled_by());
    let code = match (&compiled, active.form) {
        (Some(compiled), _) => compiled.compiler,
        (None, Form::BuiltIn) => "built-in",
        (None, Form::Native) if entry.opened.is_ok() => "native",
        (None, _) => "",
    };
    let loader = state.loader.as_ref().filter(|_| !entry.is_built_in());
    let limits = loader.map(|loader| loader.options.limits_of(Some(&key.class)));
    let component_limits = limits.filter(|_| active.form == Form::Component);
    let set_by = if state.set_by_file(&key.class) { "file" } else { "rest" };
    let (config, config_set_by) = match entry.refers_to() {
        Some(reference) => (reference.config.clone(), None),
        None => (entry.config.as_deref().cloned(), entry.config.is_some().then(|| set_by.to_owned())),
    };
    let target_error = entry.refers_to().and_then(|reference| {
        let target = state.classes.require(&Key::installed(reference.class.clone()));
        target.and_then(|target| target.check_available(Kind::Filter, reference.config.as_ref())).err()
    });
    let (status, sentence) = match target_error {
        Some(error) => (ExtensionStatus::Waiting, format!("{}: {error}", ExtensionStatus::Waiting.words())),
        None => {
            let is_per_binding = || state.usage_of(&key.class).is_some_and(|usage| !usage.needs_class_config);
            let shown = match entry.state() {
                EntryState::Unconfigured(rejection) if key.scope.group().is_none() && is_per_binding() => {
                    EntryState::PerBinding(rejection)
                }
                other => other,
            };
            (shown.status(), shown.to_string())
        }
    };
    let is_required = || outline(state, entry, entry.sha256(), None).is_some_and(|uses| uses.is_required);
    let rollback = entry
        .registration
        .unconfirmed_rollback()
        .filter(|mark| mark.unchosen != Unchosen::ConfigOfRequired || is_required());
    ExtensionInfo {
        status,
        code: code.to_owned(),
        code_note: compiled.and_then(|compiled| compiled.note),
        key: key.clone(),
        summary: summary_of(entry, sentence),
        refers_to: entry.refers_to().map(|reference| reference.class.clone()),
        size: active.checksums.size,
        contract: active.contract.clone(),
        config,
        config_set_by,
        grants: component_limits.map(|limits| limits.grants.list()).unwrap_or_default(),
        deadline_micros: limits.and_then(|limits| u64::try_from(limits.deadline.as_micros()).ok()),
        memory_limit: component_limits.map(|limits| limits.memory),
        reads: entry.default.as_ref().map(|configured| Field::names(configured.fields())).unwrap_or_default(),
        previous_count: previous.len(),
        previous: previous.iter().map(VersionRecord::info).collect(),
        trial: entry.trial.as_deref().map(RunningTrial::info),
        candidate: entry.candidate.as_deref().map(Candidate::info),
        rolled_back: rolled_back.iter().map(RollbackRecord::info).collect(),
        unaccepted_rollback: rollback.map(|mark| match mark.unchosen.has_version() {
            true => Substitute::Version,
            false => Substitute::Configuration,
        }),
        notes: entry.opened.as_ref().map(|version| version.code.loaded.notes()).unwrap_or_default(),
        counts,
        last_error: entry.last_error.as_ref().map(|last| last.reason.clone()),
    }
}

fn summary_of(entry: &Entry, state: String) -> Extension {
    let Registration { key, active, .. } = &entry.registration;
    Extension {
        class: key.class.to_string(),
        scope: key.scope.group().map(str::to_owned),
        kinds: active.kinds.iter().map(Kind::to_string).collect(),
        form: active.form.as_str().to_owned(),
        crc32: if entry.is_built_in() { String::new() } else { format!("{:08x}", active.checksums.crc32) },
        sha256: active.checksums.sha256.clone(),
        version: active.version.clone(),
        source: active.origin.to_string(),
        state,
        since: timestamp(active.since),
        last_error: entry.last_error.as_ref().map(|last| last.reason.to_string()),
        last_error_at: entry.last_error.as_ref().map(|last| timestamp(last.at)),
        other: Map::new(),
    }
}
