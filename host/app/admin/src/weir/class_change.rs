//! The change of one class for a request: its condition, its audit record and its warnings.

use std::cell::{Cell, RefCell};
use std::io;

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_auth::Announcer;
use weir_commit::Proposal;
use weir_model::AuditRecord;
use weir_plan::audit::of_class;
use weir_plan::class_uses::ClassUses;
use weir_plan::{Instance, recovery};
use weir_registry::{ClassChange, ClassRequests, Draft, Registry};
use weir_types::Key;

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::warned::Warned;

/// The action of a rollback of a class or of its configuration.
pub(crate) const ROLLBACK: &str = "extension.rollback";

/// A class, and the revision that it must have.
pub(crate) type Expected = Option<(Key, String)>;

/// The query of a change that has no other parameter.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Condition {
    /// The revision that was shown. The change fails if there is another one now.
    pub(crate) expect: Option<String>,
}

/// Commits the caller's changes of one class.
pub(crate) struct Requests<'a> {
    instance: Instance,
    recorder: &'a dyn Fn(&ClassChange) -> Announcer,
    is_rollback: bool,
    expected: Expected,
    is_stale: Cell<bool>,
    /// Those of the latest draft.
    warnings: RefCell<Vec<String>>,
}

impl ClassRequests for Requests<'_> {
    fn registry(&self) -> &Registry {
        &self.instance.extensions
    }

    fn commit_draft<T, E>(
        &self,
        mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
    ) -> io::Result<Result<T, E>> {
        // A change after this check makes the commit start again.
        let plan = |proposal: &mut Proposal| {
            if let Some((key, revision)) = &self.expected
                && self.registry().class_revision(key).as_ref() != Some(revision)
            {
                self.is_stale.set(true);
                return Err(None);
            }
            let value = edit(&mut proposal.classes).map_err(Some)?;
            self.warnings.replace(warnings(&self.instance, &proposal.classes));
            Ok((value, proposal.classes.class_change().as_ref().map(self.recorder)))
        };
        let committed = match self.is_rollback {
            true => recovery::commit_rollback(&self.instance, plan)?,
            false => recovery::commit(&self.instance, plan)?,
        };
        match committed {
            Ok(value) => Ok(Ok(value)),
            Err(error) => error.map(Err).ok_or_else(|| io::Error::other("the class has changed")),
        }
    }
}

/// Returns what the requester of a change may not expect of it. Blocks.
pub(crate) fn warnings(instance: &Instance, draft: &Draft) -> Vec<String> {
    let sections = instance.extensions.sections();
    let known = instance.extensions.misspelt_sections(&sections);
    let misspelt = draft.registry().misspelt_sections(&sections).into_iter().find(|it| !known.contains(it));
    let own = draft.warnings().first().cloned().or(misspelt);
    own.into_iter()
        .chain(draft.class_change().and_then(|change| side_effect(instance, draft, &change)))
        .collect()
}

fn side_effect(instance: &Instance, draft: &Draft, change: &ClassChange) -> Option<String> {
    let Key { scope, class } = &change.key;
    match (scope.group(), &change.after) {
        (Some(group), None) => {
            let bound = instance.bindings.group_binding(group).filter(|it| !it.binding().all_consumers)?;
            let classes = Vec::from_iter(bound.binding().filters.iter().map(|filter| filter.class.as_str()));
            Some(format!(
                "the group's binding ({}) takes the place of {class}, until a consumer registers that again",
                classes.join(", ")
            ))
        }
        (None, None) if change.changes_config => Some(format!(
            "the configuration of {class} is removed with it, so a new upload starts without one"
        )),
        (None, Some(_)) if change.changes_config && draft.registry().info(class)?.config.is_some() => {
            ClassUses::of(instance, class).warning()
        }
        _ => None,
    }
}

/// Commits the change of one class. `describe` returns the digest and the detail of its audit record.
pub(crate) async fn change_class<T: Send + 'static, E: Into<ApiError>>(
    access: &Access,
    (action, expected): (&'static str, Expected),
    describe: impl Fn(&ClassChange) -> (Option<String>, Option<String>) + Send + 'static,
    operation: impl FnOnce(&Requests<'_>) -> Result<T, E> + Send + 'static,
) -> ApiResult<Warned<T>> {
    let caller = access.clone();
    let committed = blocking(&access.admin, move |_| {
        let recorder = |change: &ClassChange| {
            let (sha256, detail) = describe(change);
            caller.announcer(action, AuditRecord { sha256, detail, ..of_class(&change.key.class) })
        };
        let requests = Requests {
            instance: caller.admin.instance(),
            recorder: &recorder,
            is_rollback: action == ROLLBACK,
            expected,
            is_stale: Cell::new(false),
            warnings: RefCell::default(),
        };
        let value = operation(&requests).map_err(|error| match &requests.expected {
            Some((key, _)) if requests.is_stale.get() => stale(key),
            _ => error.into(),
        })?;
        let warnings = requests.warnings.take();
        Ok(Warned(value, (!warnings.is_empty()).then(|| warnings.join("; "))))
    });
    committed.await?
}

/// Returns the error for a class that no longer has the expected revision.
pub(crate) fn stale(key: &Key) -> ApiError {
    let reason = format!(
        "the version, configuration, candidate or trial of {} has changed in the meantime; nothing was changed",
        key.class
    );
    ApiError::new(StatusCode::PRECONDITION_FAILED, reason)
}
