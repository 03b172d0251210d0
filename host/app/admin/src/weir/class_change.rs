//! The change of one class for a request: its condition, its audit record and its warnings.

use std::sync::Arc;

use weir_commit::Proposal;
use weir_model::route::{Expect, NO_REVISION};
use weir_model::{AuditRecord, build_label};
use weir_plan::Instance;
use weir_plan::audit::of_class;
use weir_plan::class_uses::ClassUses;
use weir_plan::listings::Compared;
use weir_registry::{ClassChange, Draft, Edits, Registry};
use weir_state::Needed;
use weir_types::{ClassName, Key};

use super::change::{Changed, Intent, Subject, change};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;

/// A request for the change of one class.
pub(crate) struct ClassRequest {
    /// The action of its audit record.
    pub(crate) action: &'static str,
    pub(crate) key: Key,
    pub(crate) expect: Expect,
    pub(crate) intent: Intent,
    pub(crate) needed: Needed,
    /// Whether to refuse a version of the lister in use that fails on a sample of listings.
    pub(crate) tries_lister: bool,
}

impl ClassRequest {
    /// Returns the request for a change after which every instance must have loaded this installed class.
    pub(crate) fn new(action: &'static str, class: &ClassName, expect: Expect) -> Self {
        let needed = Needed { classes: vec![class.clone()], ..Needed::default() };
        Self {
            action,
            key: Key::installed(class.clone()),
            expect,
            intent: Intent::Commit,
            needed,
            tries_lister: false,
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
    ClassRequest { action, key, expect, intent, needed, tries_lister }: ClassRequest,
    describe: impl Fn(&ClassChange) -> (Option<String>, Option<String>) + Send + 'static,
    operation: impl Fn(&Edits<'_>) -> Result<T, E> + Send + Sync + 'static,
) -> ApiResult<Changed<T>> {
    let operation = Arc::new(operation);
    let mut compared = None;
    if tries_lister && access.admin.listing.choice().class == key.class {
        let operation = Arc::clone(&operation);
        let edit = move |proposal: &mut Proposal| {
            Ok((operation(&proposal.classes.edits()).map_err(Into::into)?, ()))
        };
        let mut previewed = change(access, Intent::Preview, Subject::Class(Needed::default()), edit).await?;
        compared = previewed.compare_listings(access).await;
        compared.as_ref().map_or(Ok(()), Compared::check)?;
    }
    let (caller, instance) = (access.clone(), access.admin.instance());
    let edit = move |proposal: &mut Proposal| {
        // A change after this check makes the commit start again.
        check_expected(&expect, &instance.extensions, &key)?;
        let value = operation(&proposal.classes.edits()).map_err(Into::into)?;
        let recorder = proposal.classes.class_change().map(|change| {
            let (sha256, detail) = describe(&change);
            caller.announcer(action, AuditRecord { sha256, detail, ..of_class(&change.key.class) })
        });
        Ok(((value, warnings(&instance, &proposal.classes)), recorder))
    };
    let mut changed = change(access, intent, Subject::Class(needed), edit).await?;
    changed.warnings.splice(..0, std::mem::take(&mut changed.value.1));
    let changed = changed.map(|(value, _)| value);
    Ok(if compared.is_some() { changed.warn_of(compared) } else { changed.warn_of_listings(access).await })
}

/// Refuses a change if the version, configuration, candidate or trial of a class is not the one that the caller has seen.
pub(super) fn check_expected(expect: &Expect, extensions: &Registry, key: &Key) -> ApiResult<()> {
    if expect.is_none() {
        return Ok(());
    }
    let subject = match extensions.info(&key.class).filter(|_| key.is_installed()) {
        Some(info) => {
            format!("{key} (now version {})", build_label(&info.summary.version, &info.summary.sha256))
        }
        None => key.to_string(),
    };
    expect::check(expect, subject, extensions.class_revision(key).as_deref().unwrap_or(NO_REVISION))
}
