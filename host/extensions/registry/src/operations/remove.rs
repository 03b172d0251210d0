//! Explicit removal of extensions.

use std::io;

use tracing::{error, info};
use weir_types::{ClassName, Key};

use super::publish::publish_removal;
use crate::errors::RemoveError;
use crate::loader::ArtifactLoader;
use crate::records::Registration;
use crate::state::{State, Writer, WriterState};

pub(crate) fn remove(state: &State, class: &ClassName, force: bool) -> Result<(), RemoveError> {
    let writer = state.lock();
    if !force && let Some(kind) = state.used_as(class) {
        return Err(RemoveError::InUse { class: class.clone(), kind });
    }
    remove_key(state, writer, &Key::installed(class.clone()))
}

pub(crate) fn remove_key(state: &State, mut writer: Writer<'_>, key: &Key) -> Result<(), RemoveError> {
    let class = &key.class;
    let entry = state.table.get(key).ok_or_else(|| RemoveError::Missing(class.clone()))?;
    let Some(loader) = state.loader.as_ref().filter(|_| !entry.is_built_in()) else {
        return Err(RemoveError::BuiltIn(class.clone()));
    };
    publish_removal(state, &writer, &entry.registration).map_err(RemoveError::Store)?;
    delete_stored(loader, &mut writer, &entry.registration).map_err(RemoveError::Store)?;
    if key.is_installed() {
        writer.files.class_removed(class);
    }
    writer.swap_and_sweep(loader, &entry.registration.artifacts(), |table| table.remove(key));
    info!(class = %key, "extension removed");
    Ok(())
}

/// Deletes a stored registration and the class configuration set through the REST API. Either both are
/// deleted or neither.
fn delete_stored(
    loader: &ArtifactLoader,
    writer: &mut WriterState,
    registration: &Registration,
) -> io::Result<()> {
    let class = &registration.key.class;
    let by_rest = registration.key.is_installed() && loader.options.config_of(class).is_none();
    let removed = loader.store.remove_registration(&registration.key).and_then(|()| match by_rest {
        true => loader.store.set_config(class, None),
        false => Ok(()),
    });
    let Err(removal_error) = removed else {
        if by_rest {
            writer.configs.remove(class);
        }
        return Ok(());
    };
    let restored =
        loader.store.write_registration(registration).and_then(|()| match writer.configs.get(class) {
            Some(config) if by_rest => loader.store.set_config(class, Some(config)),
            _ => Ok(()),
        });
    if let Err(error) = restored {
        error!(%class, %error, "failed to undo a partial removal; the extension remains active, but will be incomplete at \
             the next startup");
    }
    Err(removal_error)
}
