//! Where the configuration of a class does not apply, because a binding or the lister has its own.

use serde::Serialize;
use serde_json::Value;
use weir_types::ClassName;

use crate::context::Instance;

/// A use of a class with a configuration of its own.
#[derive(Serialize, schemars::JsonSchema)]
pub struct OwnConfig {
    /// The binding or the lister, in words.
    pub user: String,
    /// Whether it is the lister.
    pub lister: bool,
    /// Its configuration.
    pub config: Value,
}

/// The uses of an installed class.
#[derive(Default)]
pub struct ClassUses {
    /// Those that ignore the configuration of the class.
    pub overrides: Vec<OwnConfig>,
    /// Whether any other exists.
    reads_class_config: bool,
}

impl ClassUses {
    /// Blocks.
    pub fn of(instance: &Instance, class: &ClassName) -> Self {
        let (mut uses, lister) = (Self::default(), instance.listing.choice());
        if lister.class == *class {
            let origin =
                if lister.is_configured { "listing.config" } else { "chosen with its own configuration" };
            uses.add(format!("the lister in use ({origin})"), true, lister.config.as_ref());
        }
        for binding in instance.bindings.list() {
            for filter in binding.filters.iter().filter(|filter| filter.class == *class) {
                uses.add(format!("the binding of {}", binding.scope()), false, filter.config.as_ref());
            }
        }
        uses.reads_class_config |= instance.bindings.chosen_classes().contains_key(class);
        uses
    }

    fn add(&mut self, user: String, lister: bool, config: Option<&Value>) {
        match config {
            Some(config) => self.overrides.push(OwnConfig { user, lister, config: config.clone() }),
            None => self.reads_class_config = true,
        }
    }

    /// Names what overrides the configuration of the class, if that leaves it without an effect.
    pub fn warning(&self) -> Option<String> {
        let (first, others) = self.overrides.split_first().filter(|_| !self.reads_class_config)?;
        let more = if others.is_empty() { String::new() } else { format!(", and by {} more", others.len()) };
        Some(format!(
            "the configuration of the class is overridden by {}{more}; change it there for it to take effect",
            first.user
        ))
    }
}
