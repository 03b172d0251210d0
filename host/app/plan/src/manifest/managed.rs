//! The part of the state that manifests manage.

use std::collections::BTreeMap;

use serde_json::Value;
use weir_commit::ChosenLister;
use weir_filter::{Binding, Origin};
use weir_types::ClassName;

use super::options::Options;
use crate::context::Instance;
use crate::ownership::owner_of;

/// What has been set through the API.
pub(super) struct Managed {
    pub(super) classes: BTreeMap<ClassName, ManagedClass>,
    pub(super) bindings: Vec<Binding>,
    pub(super) lister: Option<ChosenLister>,
}

pub(super) struct ManagedClass {
    /// The digest and the signature.
    pub(super) upload: Option<(String, Option<String>)>,
    pub(super) config: Option<Value>,
}

impl Managed {
    pub(super) fn of(instance: &Instance, options: &Options) -> Self {
        let mut classes = BTreeMap::new();
        for info in instance
            .extensions
            .list()
            .into_iter()
            .filter(|info| info.key.is_installed() && options.covers(info.key.class.tenant()))
        {
            let config = info.config.filter(|_| info.config_set_by.as_deref() == Some("rest"));
            let upload = instance.extensions.upload_of(&info.key.class);
            classes.extend(
                (upload.is_some() || config.is_some())
                    .then_some((info.key.class, ManagedClass { upload, config })),
            );
        }
        let mut bindings = [instance.bindings.list(), instance.bindings.hidden()].concat();
        bindings.retain(|binding| {
            binding.origin == Origin::Rest && options.covers(owner_of(&binding.id()).as_deref())
        });
        let choice =
            Some(instance.listing.choice()).filter(|choice| !choice.is_configured && options.covers(None));
        Self {
            classes,
            bindings,
            lister: choice
                .map(|choice| ChosenLister { class: choice.class.clone(), config: choice.config.clone() }),
        }
    }
}
