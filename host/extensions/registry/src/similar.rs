//! Installed classes whose names are like that of a missing one.

use weir_text::is_misspelling;
use weir_types::ClassName;

use crate::Registry;

impl Registry {
    /// Returns `; did you mean CLASS?` if a class is missing, and its owner has a similar one. Otherwise the text is empty.
    pub fn suggestion(&self, class: &ClassName) -> String {
        self.similar(class).first().map(|other| format!("; did you mean {other}?")).unwrap_or_default()
    }

    /// Returns the classes that have a section in the configuration file.
    pub fn sections(&self) -> Vec<ClassName> {
        let of_loader = self.state.loader.iter().map(|loader| loader.options.classes.0.load_full());
        of_loader.flat_map(|sections| Vec::from_iter(sections.keys().cloned())).collect()
    }

    /// Describes each of the `sections` whose class is missing, while a similar class has none.
    pub fn misspelt_sections(&self, sections: &[ClassName]) -> Vec<String> {
        let describe = |class: &ClassName| {
            let other = self.similar(class).into_iter().find(|other| !sections.contains(other))?;
            Some(format!(
                "the configuration file has a section for {class}, which is not registered, and none for {other}; correct \
                 the section's name if that is meant"
            ))
        };
        sections.iter().filter_map(describe).collect()
    }

    fn similar(&self, class: &ClassName) -> Vec<ClassName> {
        if self.form_of(class).is_some() {
            return Vec::new();
        }
        let is_similar = |other: &&ClassName| {
            other.tenant() == class.tenant()
                && is_misspelling(other.as_str(), class.as_str())
                && self.form_of(other).is_some()
        };
        let mut found = Vec::from_iter(
            self.state.classes.load().entries().map(|entry| entry.class()).filter(is_similar).cloned(),
        );
        found.sort();
        found
    }
}
