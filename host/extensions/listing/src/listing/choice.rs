//! The choice of the lister, which can change at run time.
//!
//! A listing or watch task keeps the choice that it began with. It may have left out the role or the topics'
//! properties, which another lister would need.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use serde_json::Value;
use weir_registry::{
    ClassUsage, ConfiguredExtension, Outline, Registry, Revisions, Setting, Snapshot, Step, Trial, Use,
};
use weir_types::{ClassName, Kind, ListRequest};

use super::Listing;
use crate::client_keys::ClientKeys;
use crate::config::Config;
use crate::property_equality;

/// A lister's class and configuration.
pub struct Choice {
    /// The class.
    pub class: ClassName,
    /// The configuration, if it overrides that of the class.
    pub config: Option<Value>,
    /// Whether these are `listing.class` and `listing.config`.
    pub is_configured: bool,
    /// Increases with each switch.
    pub(super) number: u64,
    /// Whether the class is [`property_equality`](crate::property_equality).
    pub(super) is_builtin: bool,
    pub(super) resolved: ArcSwapOption<ActiveLister>,
    /// Once another lister has been chosen, the classes as they were until then.
    pub(super) last_classes: OnceLock<Snapshot>,
    /// The classes of a lister that is only [planned](Listing::plan).
    pub(super) draft: Option<Arc<Registry>>,
}

pub(super) struct ActiveLister {
    /// The registry generation that it was resolved in.
    pub(super) generation: u64,
    /// When one of its tables may have become too old.
    pub(super) expires: Option<std::time::Instant>,
    pub(super) lister: Arc<ConfiguredExtension>,
    pub(super) trial: Option<Trial>,
    /// The configuration, if the lister is the built-in one.
    pub(super) client_keys: Option<Arc<ClientKeys>>,
}

impl Choice {
    /// Returns whether the class is the default lister, which takes every property as a condition.
    pub fn is_builtin(&self) -> bool {
        self.is_builtin
    }

    /// Returns whether the result depends on the properties of topics, if that is known without a call.
    pub(super) fn needs_properties(&self, request: &ListRequest) -> bool {
        self.is_builtin && !request.properties.is_empty()
    }

    pub(super) fn new(number: u64, chosen: Option<(ClassName, Option<Value>)>, file: &Config) -> Self {
        let is_configured = chosen.is_none();
        let (class, config) = chosen.unwrap_or_else(|| (file.class.clone(), file.config.clone()));
        let is_builtin = class == property_equality::class();
        Self {
            class,
            config,
            is_configured,
            number,
            is_builtin,
            resolved: ArcSwapOption::empty(),
            last_classes: OnceLock::new(),
            draft: None,
        }
    }

    /// Removes the role if the lister is known to ignore it, so that all roles share its calls and watches.
    pub(super) fn relevant(&self, request: ListRequest) -> ListRequest {
        ListRequest { role: request.role.filter(|_| !self.is_builtin), ..request }
    }
}

impl Use for Choice {
    fn steps(&self, revisions: Revisions<'_>) -> Vec<Step> {
        let revision = revisions(&self.class, self.config.as_ref());
        vec![Step { class: self.class.clone(), revision, setting: Setting::Lister }]
    }

    fn steps_in(&self, outline: &Arc<Outline>) -> Vec<Step> {
        outline
            .lister
            .iter()
            .cloned()
            .map(|(class, revision)| Step { class, revision, setting: Setting::Lister })
            .collect()
    }
}

impl std::fmt::Debug for Choice {
    /// Omits the configuration, which may hold secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Choice").field("class", &self.class).finish_non_exhaustive()
    }
}

impl Listing {
    /// Returns the lister in use.
    pub fn choice(&self) -> Arc<Choice> {
        Arc::clone(&self.inner.choice.borrow())
    }

    /// Returns how listings use a class. The configured lister stays in use, because startup and a reset need it.
    pub fn usage(&self, class: &ClassName) -> Option<ClassUsage> {
        let (choice, file) = (self.choice(), self.config());
        let uses = [(&file.class, &file.config), (&choice.class, &choice.config)];
        let mut uses = uses.into_iter().filter(|(used, _)| *used == class).peekable();
        uses.peek()?;
        let needs_class_config = uses.clone().any(|(_, config)| config.is_none());
        let mut configs: Vec<_> = uses.filter_map(|(_, config)| config.clone()).collect();
        configs.dedup();
        Some(ClassUsage { kind: Kind::Lister, configs, needs_class_config })
    }

    /// Switches to a class and its configuration, or with `None` to the configured lister. Watches follow.
    /// Listings fail for as long as the class cannot be used.
    pub fn choose(&self, chosen: Option<(ClassName, Option<Value>)>) {
        let has_changed = self.inner.choice.send_if_modified(|current| {
            let next = Choice::new(current.number + 1, chosen, &self.inner.config);
            let differs = (&next.class, &next.config, next.is_configured)
                != (&current.class, &current.config, current.is_configured);
            if differs {
                tracing::info!(class = %next.class, overrides_configuration = !next.is_configured, "lister chosen");
                current.last_classes.get_or_init(|| self.inner.lister.extensions.snapshot());
*current = Arc::new(next);
            }
            differs
        });
        if has_changed {
            self.inner.lister_changes.send_modify(|n| *n += 1);
        }
    }
}
