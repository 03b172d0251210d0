//! Validation of the extensions that the configuration file names. Every setting that names a class uses this
//! check.

use serde_json::Value;

use super::Extensions;
use super::key::{ClassName, Kind, kinds_in_words};
use super::register::{Over, Refused};
use super::schema::check_config_limits;

/// Whether a class has the kind that the configuration file requires and accepts the configuration given
/// there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The class has the required kind and accepts the configuration.
    Right,
    /// The configuration file must be corrected, for the given reason.
    Wrong(String),
    /// The result depends on something outside the configuration file: the class is not registered, failed to
    /// load, failed when called, or has no valid configuration set through the REST API.
    Unknown(String),
}

impl Extensions {
    /// Checks that a class implements `kind`, if given, and accepts `config` or else the class configuration.
    /// If a file in the plugin directory was rejected because of the configuration file's settings for its
    /// class, the result is `Invalid` and not `Unknown`.
    ///
    /// Calls into the extension the first time that it is given this configuration.
    pub fn fit(&self, class: &ClassName, kind: Option<Kind>, config: Option<&Value>) -> Fit {
        let in_file = config.or_else(|| self.door.as_ref()?.options.config_of(class));
        if let Some(Err(reason)) = in_file.map(check_config_limits) {
            return Fit::Wrong(format!("{class} rejects this configuration: {reason}"));
        }
        let Some(entry) = self.entry(class) else { return self.fit_of_refused(class, kind) };
        let version = match &entry.opened {
            Ok(version) => version,
            Err(reason) => return Fit::Unknown(format!("{class} is not loaded: {reason}")),
        };
        if let Some(wanted) = kind.filter(|kind| !version.is(*kind)) {
            let found = kinds_in_words(&version.description().kinds);
            return Fit::Wrong(format!("{class} is a {found}; expected a {wanted}"));
        }
        let refusal = match config {
            Some(config) => version.configured(config).err(),
            None => entry.default.as_ref().err().cloned(),
        };
        let by_file = config.is_some() || self.set_by_file(class);
        match refusal {
            None => Fit::Right,
            // The class is not used yet, and a future binding may supply a configuration.
            Some(_) if config.is_none() && entry.config.is_none() && kind.is_none() => Fit::Right,
            Some(refusal) if by_file && !refusal.broke => {
                Fit::Wrong(format!("{class} rejects this configuration: {refusal}"))
            }
            Some(refusal) => Fit::Unknown(format!(
                "{class} {}: {refusal}",
                match (config, &entry.config) {
                    (None, None) => "requires a configuration but has none",
                    _ => "rejects its configuration",
                }
            )),
        }
    }

    fn fit_of_refused(&self, class: &ClassName, kind: Option<Kind>) -> Fit {
        let books = self.books.lock();
        let of_class = books.refused.values().filter(|refused| refused.file.class.as_ref() == Some(class));
        let is_wrong = |over: Option<Over>| match over {
            Some(Over::Kind) => kind.is_some(),
            Some(Over::Configuration) => self.set_by_file(class),
            None => false,
        };
        // Prefer a rejection that requires a change to the configuration file over one that may resolve by
        // itself.
        let Some(Refused { file, over, .. }) = of_class.max_by_key(|refused| is_wrong(refused.over)) else {
            return Fit::Unknown(format!(
                "{class} is not registered, and no file in the plugin directory provides it"
            ));
        };
        let sentence =
            format!("{class} is not registered: {} was rejected: {}", file.path.display(), file.reason);
        if is_wrong(*over) { Fit::Wrong(sentence) } else { Fit::Unknown(sentence) }
    }
}
