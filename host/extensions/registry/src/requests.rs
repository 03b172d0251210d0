//! The changes of one class that someone can ask for.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use serde_json::Value;
use tracing::warn;
use weir_model::{Registered, RolledBack};
use weir_types::{ClassName, Key, Scope};

use crate::errors::{ConfigError, RegisterError, RemoveError, RollbackError};
use crate::operations::change::Cause;
use crate::operations::{automatic, candidates, checks, config, files, register, remove, rollback};
use crate::source::IncomingArtifact;
use crate::{Draft, Registry, Source};

/// An upload whose size and checksums are right. It keeps its compiled code for a later attempt.
pub struct Received {
    key: Key,
    incoming: IncomingArtifact,
}

impl Registry {
    /// Begins the admission of an upload. The rejection of a candidate is no error of the active version. Blocks.
    ///
    /// # Errors
    /// Fails if it is too large, differs from its declared checksums, or has a configuration that cannot be set.
    pub fn receive(&self, source: Source, is_candidate: bool) -> Result<Received, RegisterError> {
        let key = match &source {
            Source::File(_) => {
                let reason = "expected an upload; files in the plugin directory are activated directly";
                return Err(RegisterError::Rejected(reason.into()));
            }
            Source::Upload { class, .. } => Key::installed(class.clone()),
            Source::Group { group, class, .. } => Key { scope: group.clone(), class: class.clone() },
        };
        let incoming =
            register::prepare_upload(&self.state, source).inspect_err(|error| match is_candidate {
                true => report_candidate(&key, error),
                false => register::report_rejection(&self.state, &key, error),
            })?;
        Ok(Received { key, incoming })
    }
}

fn report_candidate(key: &Key, error: &RegisterError) {
    warn!(class = %key, %error, "candidate rejected; nothing was changed");
}

/// Something that commits drafts of a registry. Each provided method edits one draft. All of them block.
pub trait ClassRequests {
    /// Returns the registry that changes.
    fn registry(&self) -> &Registry;

    /// Lets `edit` change a draft of the newest state, and commits that. Starts again if someone else commits first.
    ///
    /// # Errors
    /// Fails if the change cannot be stored. The inner error is that of `edit`.
    fn commit_draft<T, E>(&self, edit: impl FnMut(&mut Draft) -> Result<T, E>) -> io::Result<Result<T, E>>;

    /// Reads, validates, loads and activates an artifact. If registrations for one class run concurrently,
    /// the last to swap wins.
    ///
    /// Blocks while a component is compiled, so do not call it on an async thread.
    ///
    /// # Errors
    /// On any error, the active version is unchanged. The error is shown in [`list`](Registry::list), or for a
    /// file in [`rejected_files`](Registry::rejected_files).
    fn register(&self, source: Source) -> Result<Registered, RegisterError> {
        match source {
            Source::File(path) => files::register_file(&self.registry().state, &path),
            upload => self.register_received(&self.registry().receive(upload, false)?),
        }
    }

    /// Like [`register`](Self::register).
    fn register_received(&self, Received { key, incoming }: &Received) -> Result<Registered, RegisterError> {
        let state = &self.registry().state;
        let admit = || {
            // Consumers resend their filter periodically, which must not depend on the store.
            if !key.is_installed()
                && let Some(resent) = checks::unchanged(state, key, &incoming.checksums)?
            {
                state.loader()?.check_incoming(incoming)?;
                return Ok(resent);
            }
            self.commit_draft(|draft| register::register_upload(state, draft, incoming))
                .map_err(RegisterError::Store)?
        };
        let registered = admit().inspect_err(|error| register::report_rejection(state, key, error))?;
        state.lock().clear_last_error(key, &registered.sha256);
        Ok(registered)
    }

    /// Rolls back to the newest previous version and persists the change. The rolled-back artifact is
    /// then refused, unless it is forced or is uploaded with other settings.
    ///
    /// The class keeps its configuration, unless the previous version rejects it; in that case its earlier
    /// configuration is restored too. With `force`, the rollback proceeds even if the previous version
    /// rejects a binding's configuration, and delivery pauses for that binding.
    ///
    /// Blocks while the version is loaded, usually from cached code, so do not call it on an async thread.
    ///
    /// # Errors
    /// On any error, the active version is unchanged.
    fn rollback(&self, class: &ClassName, by: &str, force: bool) -> Result<RolledBack, RollbackError> {
        self.rollback_to(class, None, by, force)
    }

    /// Like [`rollback`](Self::rollback). If `to` names a retained version, that is restored and the later ones are
    /// dropped. If it names the active one, nothing changes.
    fn rollback_to(
        &self,
        class: &ClassName,
        to: Option<&str>,
        by: &str,
        force: bool,
    ) -> Result<RolledBack, RollbackError> {
        let state = &self.registry().state;
        self.commit_draft(|draft| rollback::rollback(state, draft, class, to, by, force))
            .map_err(RollbackError::Store)?
    }

    /// Chooses what an automatic rollback has restored, and so resumes the subscriptions that it has paused.
    ///
    /// # Errors
    /// Fails if no rollback waits for that, or the change cannot be stored.
    fn accept_rollback(&self, class: &ClassName) -> Result<RolledBack, RollbackError> {
        let committed = self.commit_draft(|draft| {
            self.registry()
                .state
                .classes
                .installed(class)
                .ok_or_else(|| RollbackError::Missing(class.clone()))?;
            rollback::accept(draft, class, |_| true)
                .ok_or_else(|| RollbackError::NothingToAccept(class.clone()))
        });
        committed.map_err(RollbackError::Store)?
    }

    /// Removes an extension, its previous versions, and any configuration set through the REST API. Calls in
    /// flight finish on it. Its source file, if any, is left in place and listed in
    /// [`rejected_files`](Registry::rejected_files); rewriting the file restores the class.
    ///
    /// # Errors
    /// Fails if the class is not registered, is built in, or is in use and `force` is not set.
    fn remove(&self, class: &ClassName, force: bool) -> Result<(), RemoveError> {
        let state = &self.registry().state;
        self.commit_draft(|draft| remove::remove(state, draft, class, force)).map_err(RemoveError::Store)?
    }

    /// Removes a group's registration. The group's consumers send it again for as long as they run.
    fn remove_from_group(&self, group: &Scope, class: &ClassName) -> Result<(), RemoveError> {
        let key = Key { scope: group.clone(), class: class.clone() };
        self.commit_draft(|draft| remove::remove_key(draft, &key)).map_err(RemoveError::Store)?
    }

    /// Sets the configuration of a class. It is validated by the active version's schema and then by the
    /// extension, persisted, and swapped in. Batches in flight finish with the old configuration. The new one
    /// is put on trial like a new version and is rolled back if it fails too often.
    ///
    /// # Errors
    /// On any error, the old configuration remains active.
    fn set_config(&self, class: &ClassName, config: Value) -> Result<(), ConfigError> {
        let state = &self.registry().state;
        let config = Some(Arc::new(config));
        self.commit_draft(|draft| config::change_config(state, draft, class, config.clone()))
            .map_err(ConfigError::Store)?
    }

    /// Clears the configuration of a class. Callers without their own configuration then use `{}`.
    ///
    /// # Errors
    /// Fails if the configuration file sets it, or the class is in use and requires a configuration.
    fn clear_config(&self, class: &ClassName) -> Result<(), ConfigError> {
        let state = &self.registry().state;
        self.commit_draft(|draft| config::change_config(state, draft, class, None))
            .map_err(ConfigError::Store)?
    }

    /// Sets or clears the configuration of a class as a rollback does. Unlike any other change of the configuration, that
    /// does not let a rolled-back artifact be uploaded again.
    ///
    /// # Errors
    /// Fails like [`set_config`](Self::set_config) or [`clear_config`](Self::clear_config).
    fn restore_config(&self, class: &ClassName, config: Option<Value>) -> Result<(), ConfigError> {
        let state = &self.registry().state;
        let config = config.map(Arc::new);
        self.commit_draft(|draft| config::restore_config(state, draft, class, config.clone()))
            .map_err(ConfigError::Store)?
    }

    /// Stores an upload as the candidate of its class, replacing any previous candidate. The active version
    /// is not affected. An artifact that was rolled back can be a candidate.
    ///
    /// Blocks while a component is compiled, so do not call it on an async thread.
    ///
    /// # Errors
    /// Fails like [`register`](Self::register). Also fails if the class has no active version, the upload
    /// equals the active version, or there are too many candidates.
    fn put_candidate(&self, source: Source) -> Result<Registered, RegisterError> {
        self.put_received_candidate(&self.registry().receive(source, true)?)
    }

    /// Like [`put_candidate`](Self::put_candidate).
    fn put_received_candidate(
        &self,
        Received { key, incoming }: &Received,
    ) -> Result<Registered, RegisterError> {
        let state = &self.registry().state;
        let committed = self.commit_draft(|draft| candidates::put_candidate(state, draft, incoming));
        let result = committed.map_err(RegisterError::Store).flatten();
        result.inspect_err(|error| report_candidate(key, error))
    }

    /// Activates the candidate of a class, with the configuration uploaded with it. This is a normal
    /// registration: the artifact is validated again and put on trial, and the previous version is retained.
    ///
    /// # Errors
    /// Returns [`RegisterError::NoCandidate`], or fails like [`register`](Self::register). The candidate and
    /// the active version are then unchanged.
    fn promote(&self, class: &ClassName, by: &str, force: bool) -> Result<Registered, RegisterError> {
        let state = &self.registry().state;
        self.commit_draft(|draft| candidates::promote(state, draft, class, by, force))
            .map_err(RegisterError::Store)?
    }

    /// Removes the candidate of a class.
    ///
    /// # Errors
    /// Fails if there is no candidate or the removal cannot be persisted.
    fn remove_candidate(&self, class: &ClassName) -> Result<(), RemoveError> {
        let committed = self.commit_draft(|draft| match candidates::remove_candidate(draft, class) {
            true => Ok(()),
            false => Err(RemoveError::NoCandidate(class.clone())),
        });
        committed.map_err(RemoveError::Store)?
    }
}

/// Makes requests in a draft, which the caller commits or only previews.
pub struct Edits<'a> {
    live: Arc<Registry>,
    draft: RefCell<&'a mut Draft>,
}

impl Draft {
    /// Returns the requests that change this draft.
    pub fn edits(&mut self) -> Edits<'_> {
        Edits { live: Arc::clone(&self.live), draft: RefCell::new(self) }
    }
}

impl ClassRequests for Edits<'_> {
    fn registry(&self) -> &Registry {
        &self.live
    }

    fn commit_draft<T, E>(
        &self,
        mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
    ) -> io::Result<Result<T, E>> {
        Ok(edit(&mut self.draft.borrow_mut()))
    }
}

/// For a registry that is used alone. It keeps no audit records of requests.
impl ClassRequests for Registry {
    fn registry(&self) -> &Registry {
        self
    }

    fn commit_draft<T, E>(&self, edit: impl FnMut(&mut Draft) -> Result<T, E>) -> io::Result<Result<T, E>> {
        if self.state.sharing.get().is_some() {
            return Err(io::Error::other("a shared registry changes only through its committer"));
        }
        automatic::commit(&self.state, Cause::Request, edit)
    }
}
