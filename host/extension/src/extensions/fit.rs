//! Whether extensions are what the configuration file takes them for: the one rule for all places of it that
//! name a class.

use serde_json::Value;

use super::Extensions;
use super::key::{ClassName, Kind, kinds_in_words};
use super::register::{Over, Refused};
use super::schema::check_config_limits;

/// Whether a class is what the file says that it is, and takes the configuration that stands there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fit {
    /// It is, and does.
    Right,
    /// It is not, or does not: a sentence. Whoever wrote the file has to change it.
    Wrong(String),
    /// That cannot be told before something else changes, which the file has no part in: a sentence. It is not
    /// registered, could not be opened, broke when it was asked, or has no right configuration by REST.
    Unknown(String),
}

impl Extensions {
    /// Whether a class is a `kind`, if one is named, and takes `config` or, without one, the configuration that
    /// is set for the class. A file of the drop folder that was refused because of what the configuration file
    /// says of its class is wrong, not unknown.
    ///
    /// Calls into the extension the first time that it is given this configuration.
    pub fn fit(&self, class: &ClassName, kind: Option<Kind>, config: Option<&Value>) -> Fit {
        let in_file = config.or_else(|| self.door.as_ref()?.options.config_of(class));
        if let Some(Err(reason)) = in_file.map(check_config_limits) {
            return Fit::Wrong(format!("{class} does not take it: {reason}"));
        }
        let Some(entry) = self.entry(class) else { return self.fit_of_refused(class, kind) };
        let version = match &entry.opened {
            Ok(version) => version,
            Err(reason) => return Fit::Unknown(format!("{class} is not loaded: {reason}")),
        };
        if let Some(wanted) = kind.filter(|kind| !version.is(*kind)) {
            let found = kinds_in_words(&version.description().kinds);
            return Fit::Wrong(format!("{class} is a {found}, expected a {wanted}"));
        }
        let refusal = match config {
            Some(config) => version.configured(config).err(),
            None => entry.default.as_ref().err().cloned(),
        };
        let by_file = config.is_some() || self.set_by_file(class);
        match refusal {
            None => Fit::Right,
            // Nobody calls it so far; whoever will may bring a configuration.
            Some(_) if config.is_none() && entry.config.is_none() && kind.is_none() => Fit::Right,
            Some(refusal) if by_file && !refusal.broke => {
                Fit::Wrong(format!("{class} does not take it: {refusal}"))
            }
            Some(refusal) => Fit::Unknown(format!(
                "{class} {}: {refusal}",
                match (config, &entry.config) {
                    (None, None) => "needs a configuration, and has none",
                    _ => "does not take its configuration",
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
        // One that whoever wrote the file has to change comes before those that only wait.
        let Some(Refused { file, over, .. }) = of_class.max_by_key(|refused| is_wrong(refused.over)) else {
            return Fit::Unknown(format!(
                "{class} is not registered, and no file of the plug-in folder brings it"
            ));
        };
        let sentence =
            format!("{class} is not registered: {} was refused: {}", file.path.display(), file.reason);
        if is_wrong(*over) { Fit::Wrong(sentence) } else { Fit::Unknown(sentence) }
    }
}
