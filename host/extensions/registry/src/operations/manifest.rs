//! Changes of classes as a manifest makes them. The caller checks the bindings, which change in the same commit.

use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind};

use super::admission::{Purpose, screen};
use super::checks::{check_class_config, check_new_config, warn_if_rolled_back};
use super::draft::Draft;
use super::publish::with_shared_rollbacks;
use super::register::prepare_upload;
use super::successor::{NewVersion, with_config, with_version};
use crate::errors::{RegisterError, RemoveError};
use crate::source::Upload;

impl Draft {
    /// Gives a class this configuration, and the version in `upload` if there is one. Blocks while that is compiled.
    /// `confirms` accepts an automatic rollback to the active version.
    ///
    /// # Errors
    /// Fails as the same change of the registry would, except that the caller has to check the bindings.
    pub fn put(
        &mut self,
        class: &ClassName,
        upload: Option<Upload>,
        config: Option<&Value>,
        confirms: bool,
    ) -> Result<(), RegisterError> {
        let key = Key::installed(class.clone());
        check_new_config(class, config)?;
        let old = self.base.classes.get(&key).cloned();
        let mut entry = match (upload, old.as_deref()) {
            (Some(upload), old) => {
                let new = self.load(&key, upload, config)?;
                with_version(&self.live.state, old, new)
            }
            (None, Some(old)) => {
                let version = old.opened.clone().map_err(RegisterError::Rejected)?;
                with_config(
                    &self.live.state,
                    old,
                    config.cloned().map(Arc::new),
                    check_class_config(&version, config)?,
                )
            }
            (None, None) => return Err(RegisterError::Rejected(format!("{class} is not registered").into())),
        };
        if old.is_none() {
            entry = with_shared_rollbacks(&Arc::clone(&self.live).state, self, entry);
        }
        if let Some(rejection) =
            entry.default.as_ref().err().filter(|_| self.base.classes.is_referred_to(class))
        {
            return Err(RegisterError::Rejected(
                format!("a RocketMQ group needs its configuration: {rejection}").into(),
            ));
        }
        if confirms {
            entry.registration.substitution = None;
        }
        self.set(entry);
        Ok(())
    }

    fn load(
        &mut self,
        key: &Key,
        upload: Upload,
        config: Option<&Value>,
    ) -> Result<NewVersion, RegisterError> {
        let live = Arc::clone(&self.live);
        let state = &live.state;
        let incoming = prepare_upload(state, upload.into_source(key.class.clone()))?;
        let accepted = screen(state, self, &incoming, Purpose::Manifest(config))?.load(self)?.accept()?;
        self.add_artifact(&incoming);
        self.staged.warnings.extend(warn_if_rolled_back(state, &key.class, &incoming));
        let names_config = self.base.classes.get(key).is_none_or(|old| old.config != accepted.config);
        Ok(NewVersion { accepted, force: incoming.force, names_config })
    }

    /// Removes a class.
    ///
    /// # Errors
    /// Fails if a RocketMQ group refers to it.
    pub fn remove(&mut self, class: &ClassName) -> Result<(), RemoveError> {
        if self.live.state.classes.load().is_referred_to(class) {
            return Err(RemoveError::InUse { class: class.clone(), kind: Kind::Filter });
        }
        self.unset(&Key::installed(class.clone()));
        Ok(())
    }
}
