//! A project's manifest, `weir.toml`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;

use crate::samples::SampleOption;
use crate::{Error, Language};

const FILE_NAME: &str = "weir.toml";

const MAX_NAME_LEN: usize = 64;

/// The kind of extension that a project builds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A message filter.
    #[default]
    Filter,
    /// A topic lister.
    Lister,
    /// A message transform.
    Transform,
}

impl Kind {
    /// Returns `filter`, `lister` or `transform`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Lister => "lister",
            Self::Transform => "transform",
        }
    }

    /// Returns the WIT world that such a component implements.
    pub(crate) fn world(self) -> &'static str {
        match self {
            Self::Filter => "filter-guest",
            Self::Lister => "lister-guest",
            Self::Transform => "transform-guest",
        }
    }

    /// Returns the name with a capital.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Filter => "Filter",
            Self::Lister => "Lister",
            Self::Transform => "Transform",
        }
    }
}

/// What a project builds, and from which language.
#[derive(Debug)]
pub struct Manifest {
    pub(crate) name: String,
    pub(crate) language: &'static Language,
    pub(crate) kind: Kind,
    /// In a Java project with several extensions, the one to build.
    pub(crate) class: Option<String>,
    /// The options with which a build runs the samples.
    pub samples: Vec<SampleOption>,
}

/// A server's configuration can have the same file name. Unlike a project's, it consists of sections.
fn describes_server(text: &str) -> bool {
    let keys: toml::Table = toml::from_str(text).unwrap_or_default();
    let is_section = |value: &toml::Value| value.is_table() || value.is_array();
    !keys.is_empty() && !keys.contains_key("samples") && keys.values().all(is_section)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ManifestFile {
    name: String,
    language: String,
    #[serde(default)]
    kind: Kind,
    class: Option<String>,
    #[serde(default)]
    samples: BTreeMap<Spanned<String>, serde_json::Value>,
}

impl Manifest {
    /// Creates a manifest.
    ///
    /// # Errors
    /// Fails if the name would not be valid for a file, a class and a package in every language.
    pub fn new(name: &str, language: &'static Language, kind: Kind) -> Result<Self, Error> {
        let is_valid = name.len() <= MAX_NAME_LEN
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        if !is_valid {
            return Err(Error::Invalid(format!(
                "invalid project name {name:?}: it must start with a letter, and have at most \
                 {MAX_NAME_LEN} ASCII letters, digits, hyphens and underscores"
            )));
        }
        Ok(Self { name: name.to_owned(), language, kind, class: None, samples: Vec::new() })
    }

    /// Reads the manifest of the project in `dir`.
    ///
    /// # Errors
    /// Fails if it is missing or not valid.
    pub fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE_NAME);
        let text = weir_text::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Error::Invalid(format!(
                "{} does not exist: name a project's directory, or create one with `weir new`",
                path.display()
            )),
            _ => Error::io("read", &path)(error),
        })?;
        if describes_server(&text) {
            return Err(Error::Invalid(format!(
                "{} configures a server, not a project: name the project's directory, as in `weir build NAME`, or create \
                 one with `weir new`",
                path.display()
            )));
        }
        let place = |offset: usize| {
            let line = text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
            format!("{}:{line}", path.display())
        };
        let file: ManifestFile = toml::from_str(&text).map_err(|error| {
            let place = place(error.span().map_or(0, |span| span.start));
            Error::Invalid(format!("{place}: {}", error.message()))
        })?;
        let samples = Vec::from_iter(file.samples.into_iter().map(|(key, value)| SampleOption {
            place: place(key.span().start),
            key: key.into_inner(),
            value,
        }));
        Language::named(&file.language)
            .and_then(|language| Self::new(&file.name, language, file.kind))
            .and_then(|manifest| match (&file.class, manifest.language.name) {
                (None, _) | (_, "java") => Ok(Self { class: file.class, samples, ..manifest }),
                _ => Err(Error::Invalid("only a Java project has the key `class`".to_owned())),
            })
            .map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))
    }

    /// Returns the class name in a new project's source: `my.BigOrders` for `big-orders`.
    #[must_use]
    pub fn initial_class(&self) -> String {
        let words = self.name.split(['-', '_']).filter_map(|word| word.split_at_checked(1));
        words.fold("my.".to_owned(), |class, (first, rest)| class + &first.to_ascii_uppercase() + rest)
    }

    /// Returns the source file of a new project, relative to its directory.
    #[must_use]
    pub fn source(&self) -> String {
        self.language.source.replace("{{kind}}", self.kind.name()).replace("{{Kind}}", self.kind.title())
    }
}
