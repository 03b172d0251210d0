//! The supported languages. Each has a module here, an SDK in `plugin-api`, and templates in `templates`.

mod c;
mod go;
pub(crate) mod java;
mod python;
pub(crate) mod rust;
mod typescript;

use std::path::PathBuf;

use crate::{Build, Error};

/// Compiles a project and returns the path of the artifact, which the caller copies to `dist`.
pub(crate) type Compile = fn(&Build<'_>) -> Result<PathBuf, Error>;

/// A language in which extensions can be written.
#[derive(Debug)]
pub struct Language {
    /// The name on the command line and in the manifest, and of the SDK's and templates' directories.
    pub name: &'static str,
    /// The file that the author edits. `{{kind}}` stands for the kind of extension, and `{{Kind}}` for the same
    /// with a capital.
    pub(crate) source: &'static str,
    /// The shell command that runs a project's unit test. It may contain `{{kind}}`.
    pub(crate) test: &'static str,
    /// What the author has to install, such as `Go 1.27 or later`.
    pub(crate) requires: &'static str,
    /// Additional lines for the project's `.gitignore`.
    pub(crate) ignore: &'static [&'static str],
    /// Builds a component.
    pub(crate) component: Compile,
    /// Builds a native library, if the language can.
    pub(crate) native: Option<Compile>,
}

impl Language {
    /// All languages.
    pub const ALL: [&'static Self; 6] = [
        &rust::LANGUAGE,
        &python::LANGUAGE,
        &typescript::LANGUAGE,
        &go::LANGUAGE,
        &c::LANGUAGE,
        &java::LANGUAGE,
    ];

    pub(crate) fn is_rust(&self) -> bool {
        self.name == rust::LANGUAGE.name
    }

    /// Returns the language with this name.
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn named(name: &str) -> Result<&'static Self, Error> {
        Self::ALL.into_iter().find(|language| language.name == name).ok_or_else(|| {
            let names = Self::ALL.map(|language| language.name).join(", ");
            Error::Invalid(format!("unknown language {name:?}: use one of {names}"))
        })
    }
}
