//! Explicit removal of extensions.

use weir_types::{ClassName, Key};

use super::draft::Draft;
use crate::errors::RemoveError;
use crate::state::State;

pub(crate) fn remove(
    state: &State,
    draft: &mut Draft,
    class: &ClassName,
    force: bool,
) -> Result<(), RemoveError> {
    draft.rely_on_uses(class);
    if !force && let Some(kind) = state.used_as(class) {
        return Err(RemoveError::InUse { class: class.clone(), kind });
    }
    remove_key(draft, &Key::installed(class.clone()))
}

pub(crate) fn remove_key(draft: &mut Draft, key: &Key) -> Result<(), RemoveError> {
    let entry = draft.base.classes.occupant(key).filter(|entry| entry.registration.key == *key);
    if entry.ok_or_else(|| RemoveError::Missing(key.class.clone()))?.is_built_in() {
        return Err(RemoveError::BuiltIn(key.class.clone()));
    }
    draft.unset(key);
    Ok(())
}
