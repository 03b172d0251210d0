//! The SDKs and templates that the build script embeds in the binary.

use crate::files::Tree;
use crate::languages::standalone_manifest;
use crate::{Error, Language, Manifest};

static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// Returns the files below a directory, with relative paths.
fn below(directory: String) -> impl Iterator<Item = (&'static str, &'static [u8])> {
    let prefix = directory + "/";
    FILES.iter().filter_map(move |(path, content)| Some((path.strip_prefix(&prefix)?, *content)))
}

/// Returns a language's SDK.
pub(crate) fn sdk(language: &Language) -> Tree {
    let files = below(format!("sdk/{}", language.name)).map(|(path, content)| {
        let content =
            if path.ends_with("Cargo.toml") { standalone_manifest(content) } else { content.to_vec() };
        (path.into(), content)
    });
    files.collect()
}

/// Returns the files of a new project.
///
/// They come from `templates/LANGUAGE/KIND`, where either part can also be `common`. So that tools do not act
/// on a template, its name can end in `.tmpl`, and can start with `dot-` instead of a dot.
pub(crate) fn template(manifest: &Manifest) -> Result<Tree, Error> {
    let (language, kind) = (manifest.language, manifest.kind.name());
    let has_kind = |language: &&str| below(format!("templates/{language}/{kind}")).next().is_some();
    if !has_kind(&language.name) {
        let others = Vec::from_iter(Language::ALL.iter().map(|other| other.name).filter(has_kind)).join(", ");
        let name = language.name;
        return Err(Error::Invalid(format!("the {name} SDK does not support {kind}s: use one of {others}")));
    }

    // A value may contain the placeholders that follow it.
    let placeholders = [
        ("{{source}}", &*manifest.source()),
        ("{{test}}", language.test),
        ("{{requires}}", language.requires),
        ("{{ignore}}", &[&["/.weir/", "/dist/"], language.ignore].concat().join("\n")),
        ("{{language}}", language.name),
        ("{{kind}}", kind),
        ("{{name}}", &manifest.name),
        ("{{class}}", &manifest.initial_class()),
    ];
    let layers = [("common", "common"), ("common", kind), (language.name, "common"), (language.name, kind)];
    let files = layers.into_iter().flat_map(|(language, kind)| below(format!("templates/{language}/{kind}")));
    let files = files.map(|(path, content)| {
        let parts = path.trim_end_matches(".tmpl").split('/');
        let parts =
            parts.map(|part| part.strip_prefix("dot-").map_or(part.to_owned(), |rest| format!(".{rest}")));
        let text = String::from_utf8_lossy(content).into_owned();
        let text =
            placeholders.iter().fold(text, |text, (placeholder, value)| text.replace(placeholder, value));
        (parts.collect(), text.into_bytes())
    });
    Ok(files.collect())
}
