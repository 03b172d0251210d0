//! Files in the plugin directory: loading them, tracking rejections, and handling their deletion.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use tracing::{debug, info, warn};
use weir_model::Registered;
use weir_text::{Reason, reason};
use weir_types::{ClassName, Key, Scope};

use super::automatic::{self, keep_up};
use super::change::Cause;
use super::checks::check_source;
use super::register::{admit, still_active_suffix};
use crate::audit;
use crate::checksums::Checksums;
use crate::errors::{RegisterError, RegisterFailure};
use crate::info::RejectedFile;
use crate::loader::{ArtifactLoader, read_artifact};
use crate::persistence::FileRecord;
use crate::plugin_files::{FileRejection, Mismatch};
use crate::records::Origin;
use crate::signatures::read_bundle;
use crate::source::{IncomingArtifact, Loading};
use crate::state::{State, Writer, WriterState};

pub(crate) fn register_file(state: &State, path: &Path) -> Result<Registered, RegisterError> {
    let loader = state.loader()?;
    let result = load_file(state, loader, path);
    let mut writer = state.lock();
    let (class, registered) = match result {
        Ok(loaded) => loaded,
        Err(failure) => return Err(reject_file(state, loader, writer, path, failure)),
    };
    writer.clear_file_rejection(path);
    writer.clear_last_error(&Key::installed(class.clone()), &registered.sha256);
    drop(writer);
    unregister_file_classes(state, path, Some(&class));
    Ok(registered)
}

/// Records that a file is pending, because only the watcher knows that it is open for writing.
pub(crate) fn file_is_being_written(state: &State, path: &Path) {
    if let Some(loader) = &state.loader {
        let failure = RegisterFailure { class: None, sha256: None, error: RegisterError::BeingWritten };
        reject_file(state, loader, state.lock(), path, failure);
    }
}

/// Returns whether a file's name is that of Java code.
pub(crate) fn is_java(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        ["jar", "nar", "java", "class"].iter().any(|java| extension.eq_ignore_ascii_case(java))
    })
}

/// Logs and records the rejection of a file, and returns its error.
fn reject_file(
    state: &State,
    loader: &ArtifactLoader,
    mut writer: Writer<'_>,
    path: &Path,
    RegisterFailure { class, sha256, error }: RegisterFailure,
) -> RegisterError {
    let reason = Reason::of(&error);
    let is_blocked = is_blocked(&error);
    let is_truncated = error.is_truncated();
    // An artifact that has declared its class has been compiled and linked.
    let is_unloadable = class.is_none() && matches!(error, RegisterError::Rejected(_));
    // Assume that the file still holds the class that it provided before.
    let class = class.or_else(|| writer.files.loaded(path).map(|record| record.class.clone()));
    let key = class.clone().map(Key::installed);
    let known = writer.files.rejection(path);
    // A blocked file is retried after every registry change, and a transient failure periodically.
    let is_retried = is_blocked || error.may_be_transient();
    let repeated = known.filter(|known| is_retried && known.sha256 == sha256 && known.file.reason == reason);
    let rejected_since = repeated.map(|known| known.file.since);
    let is_rolled_back = matches!(error, RegisterError::RolledBack { .. });
    let still_truncated = is_truncated && known.is_some_and(|known| known.is_truncated);
    if is_rolled_back || rejected_since.is_some() || still_truncated {
        debug!(path = %path.display(), %reason, "file not loaded");
    } else {
        let message = if is_truncated { "file is incomplete; waiting for the rest" } else { "file rejected" };
        warn!(path = %path.display(), %reason, "{message}{}", still_active_suffix(state, key.as_ref()));
    }
    if rejected_since.is_none() {
        // The file may have been rejected earlier under a different class.
        writer.clear_file_rejection(path);
        if let Some(key) = key.filter(|_| !is_rolled_back) {
            writer.record_error(&key, reason!("{}: {reason}", path.display()), Some(path.to_owned()));
        }
    }
    let since = rejected_since.unwrap_or_else(SystemTime::now);
    // The file conflicts with another file, or with users of its previous class.
    let is_conflict = matches!(
        error,
        RegisterError::SourceConflict { .. }
            | RegisterError::SharedUpload(_)
            | RegisterError::ClassChanged { .. }
    );
    let conflict = sha256.clone().zip(class.clone()).filter(|_| is_conflict);
    let conflict = conflict.map(|(sha256, class)| FileRecord { sha256, class });
    if writer.files.set_conflict(path, conflict.as_ref())
        && let Err(error) = writer.files.save(&loader.store)
    {
        warn!(path = %path.display(), %error, "failed to persist the file's conflict; the next startup will load it again");
    }
    let file = RejectedFile { path: path.to_owned(), class, reason, since };
    let mismatch = match &error {
        RegisterError::WrongKind { .. } => Some(Mismatch::Kind),
        RegisterError::ConfigRejected(..) => Some(Mismatch::Configuration),
        _ => None,
    };
    writer.files.reject(FileRejection {
        file,
        sha256,
        is_blocked,
        is_rolled_back,
        mismatch,
        is_truncated,
        is_unloadable,
    });
    // The file no longer provides its class, so retry the files that conflicted with it.
    let others_blocked = writer.files.blocked().any(|other| other != path);
    if rejected_since.is_none() && others_blocked && writer.files.loaded(path).is_some() {
        writer.notify();
    }
    error
}

fn load_file(
    state: &State,
    loader: &ArtifactLoader,
    path: &Path,
) -> Result<(ClassName, Registered), RegisterFailure> {
    let without_class = |error| RegisterFailure { class: None, sha256: None, error };
    if path.to_str().is_none() {
        return Err(without_class(RegisterError::Rejected("the path is not valid UTF-8".into())));
    }
    if is_java(path) {
        return Err(without_class(RegisterError::NotAnArtifact(weir_runtime::NotAnArtifact::Other(            "weir runs Java only as a WebAssembly component; put the source into a project from `weir new NAME --lang \
             java`, run `weir build NAME`, and copy NAME/dist/NAME.wasm here"
                .to_owned()),
        )));
    }
    let bytes = read_artifact(path, loader.options.max_artifact_size).map_err(without_class)?;
    let checksums = Checksums::of(&bytes);
    if let Some(record) = state.lock().files.loaded(path)
        && record.sha256 == checksums.sha256
        && !is_active_but_unloaded(state, &record.class, &checksums.sha256)
    {
        if state.classes.installed(&record.class).is_none() {
            info!(path = %path.display(), class = %record.class, "file not loaded: its class was removed");
        }
        return Ok((record.class.clone(), checksums.outcome(&record.class, true, false)));
    }
    let origin = Origin::File(path.to_owned());
    {
        let writer = state.lock();
        if let Some(failure) = writer.crashes.earlier(&checksums.sha256, &writer.configs) {
            return Err(failure);
        }
        // The file's class is known, so a persisting conflict can be detected without loading it.
        let known = writer.files.conflict(path).filter(|known| known.sha256 == checksums.sha256);
        if let Some(FileRecord { class, sha256 }) = known {
            check_source(state, &writer, &Key::installed(class.clone()), &origin).map_err(|error| {
                RegisterFailure { class: Some(class.clone()), sha256: Some(sha256.clone()), error }
            })?;
        }
    }
    let signature = match read_bundle(path) {
        Ok(signature) => signature.map(Arc::from),
        Err(_not_needed) if loader.options.verifier.is_none() => None,
        Err(error) => return Err(RegisterFailure { class: None, sha256: Some(checksums.sha256), error }),
    };
    let scope = Scope::Installed;
    let bytes = bytes.into();
    let declared = None;
    let config = None;
    let incoming = IncomingArtifact {
        scope,
        bytes,
        checksums,
        origin,
        signature,
        declared,
        config,
        force: false,
        loading: Loading::default(),
    };
    let committed = automatic::commit(state, Cause::Automatic, |draft| admit(state, draft, &incoming));
    let admitted = committed.unwrap_or_else(|error| {
        let class = incoming.loading.version.get().map(|version| version.class().clone());
        Err(RegisterFailure { class, sha256: None, error: RegisterError::Store(error) })
    });
    admitted.map_err(|failure| {
        let sha256 = &incoming.checksums.sha256;
        let mut failure = RegisterFailure { sha256: Some(sha256.clone()), ..failure };
        // The active version has been loaded before, so its crash at this start has an outside cause.
        if !failure.class.as_ref().is_some_and(|class| is_active_but_unloaded(state, class, sha256)) {
            let WriterState { crashes, configs, .. } = &mut *state.lock();
            crashes.record(&mut failure, configs);
        }
        failure
    })
}

/// Returns whether this artifact is the active one but failed to load at startup, for example because its
/// stored copy is corrupt.
fn is_active_but_unloaded(state: &State, class: &ClassName, sha256: &str) -> bool {
    state.classes.installed(class).is_some_and(|entry| entry.opened.is_err() && entry.sha256() == sha256)
}

/// Returns whether the cause of an error is outside the artifact, so that the same bytes may be accepted
/// later.
fn is_blocked(error: &RegisterError) -> bool {
    matches!(
        error,
        RegisterError::SourceConflict { .. }
            | RegisterError::SharedUpload(_)
            | RegisterError::ClassChanged { .. }
            | RegisterError::WrongKind { .. }
            | RegisterError::ConfigRejected(..)
            | RegisterError::BindingConfigRejected(..)
            | RegisterError::RolledBack { .. }
            | RegisterError::ChecksumConflict { .. }
            | RegisterError::Read(_)
            | RegisterError::Store(_)
    )
}

pub(crate) fn file_deleted(state: &State, path: &Path) -> Vec<ClassName> {
    let Some(loader) = &state.loader else { return Vec::new() };
    let mut writer = state.lock();
    let was_rejected = writer.files.was_rejected(path);
    let conflicted = writer.files.set_conflict(path, None);
    let provided = state.classes.load().classes_provided_by(path);
    let (with_successor, without_successor): (Vec<_>, Vec<_>) =
        provided.into_iter().partition(|class| writer.files.has_successor(class));
    let retained = with_successor.iter().chain(without_successor.iter().filter(|_| was_rejected));
    drop(writer);
    for class in retained {
        detach_from_file(state, path, class);
    }
    let mut writer = state.lock();
    writer.clear_file_rejection(path);
    if (writer.files.forget_loaded(path) || conflicted)
        && let Err(error) = writer.files.save(&loader.store)
    {
        // This is harmless: the deletion is detected again after a restart.
        warn!(path = %path.display(), %error, "failed to persist the file's deletion");
    }
    drop(writer);
    let unregistered = unregister_file_classes(state, path, None);
    if !with_successor.is_empty() {
        // Trigger a retry of the conflicting files.
        state.lock().notify();
    }
    unregistered
}

pub(crate) fn directory_was_missing(state: &State, directory: &Path) {
    let Some(loader) = &state.loader else { return };
    let providers = state.lock().files.forget_providers(&state.classes.load());
    for path in providers {
        detach_file_classes(state, &path);
    }
    if let Err(error) = state.lock().files.save(&loader.store) {
        warn!(directory = %directory.display(), %error, "failed to persist that the plugin directory was missing");
    }
}

fn detach_file_classes(state: &State, path: &Path) {
    for class in state.classes.load().classes_provided_by(path) {
        detach_from_file(state, path, &class);
    }
}

/// Detaches a class from its file, so that it remains active without it.
fn detach_from_file(state: &State, path: &Path, class: &ClassName) {
    keep_up(state, |draft| {
        if let Some(mut entry) = draft.entry(&Key::installed(class.clone()))
            && entry.origin_file() == Some(path)
        {
            entry.registration.active.origin = Origin::Detached(path.to_owned());
            draft.set(entry);
        }
    });
    info!(%class, path = %path.display(), "extension remains active although its file is missing");
}

/// Unregisters the classes that are active from a file, except the one that it now provides, and returns
/// them.
fn unregister_file_classes(state: &State, path: &Path, current: Option<&ClassName>) -> Vec<ClassName> {
    let cause = current.map_or_else(|| "was deleted".to_owned(), |current| format!("now provides {current}"));
    let mut removed = Vec::new();
    for class in state.classes.load().classes_provided_by(path) {
        let used_as = state.used_as(&class);
        if Some(&class) == current || !unregister(state, path, &class) {
            continue;
        }
        match used_as {
            None => info!(%class, path = %path.display(), "extension unregistered: its file {cause}"),
            Some(kind) => warn!(
                %class, path = %path.display(),
                "extension unregistered: its file {cause}; it is in use as a {kind}, and its users \
                     wait until it is registered again"
            ),
        }
        removed.push(class);
    }
    removed
}

/// Returns false if the file no longer provides the class.
fn unregister(state: &State, path: &Path, class: &ClassName) -> bool {
    let key = Key::installed(class.clone());
    keep_up(state, |draft| {
        let Some(entry) = draft.entry(&key).filter(|entry| entry.origin_file() == Some(path)) else {
            return false;
        };
        let detail = format!("version {}", entry.registration.active.version);
        draft.record =
            Some(audit::record("extension.remove", &path.display().to_string(), &entry.registration, detail));
        draft.unset(&key);
        true
    })
}

/// Records that a file was deleted. A new file at this path is loaded whatever its content.
///
/// This precedes [`file_deleted`] and clears the rejection that it looks for, so the last valid version of a
/// rejected file is detached here.
pub(crate) fn forget_digest(state: &State, path: &Path) {
    let is_rejected = state.lock().files.rejection(path).is_some();
    if is_rejected {
        detach_file_classes(state, path);
    }
    let mut writer = state.lock();
    writer.clear_file_rejection(path);
    writer.files.forget_digest(path);
}

pub(crate) fn rejected_files(state: &State) -> Vec<RejectedFile> {
    let writer = state.lock();
    let mut files: Vec<_> = writer.files.rejections().map(|rejection| rejection.file.clone()).collect();
    let superseded = writer.files.superseded(&state.classes.load());
    let directory = writer.files.directory().map(Path::to_owned);
    drop(writer);
    // The watcher will soon notice a deleted file. Check without the lock, so that a stalled disk blocks
    // only this caller.
    files.extend(superseded.into_iter().filter(|file| file.path.exists()));
    let changed = state.loader.iter().flat_map(|loader| loader.opener.changed_dependencies());
    files.extend(changed.map(|(path, since)| {
        let reason =
            "a native library needs this file, and weir holds its earlier content; a restart is needed"
                .to_owned();
        RejectedFile { path, class: None, reason: reason.into(), since }
    }));
    let links = directory.as_deref().map(dangling_links).unwrap_or_default();
    files.retain(|file| links.iter().all(|link| link.path != file.path));
    files.extend(links);
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Returns the links with an artifact's name that lead nowhere. The watcher takes them for deleted files.
fn dangling_links(directory: &Path) -> Vec<RejectedFile> {
    let describe = |entry: std::fs::DirEntry| {
        let path = entry.path();
        let target =
            std::fs::read_link(&path).ok().filter(|_| crate::watch::is_artifact(&path) && !path.exists())?;
        let reason = Reason::from(format!(
            "it links to {}, which does not exist; a relative link starts in the plugin directory",
            target.display()
        ));
        Some(RejectedFile { path, class: None, reason, since: entry.metadata().ok()?.modified().ok()? })
    };
    std::fs::read_dir(directory).into_iter().flatten().flatten().filter_map(describe).collect()
}
