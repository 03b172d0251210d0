//! The SDKs and templates that the build script embeds in the binary.

use crate::files::Tree;
use crate::languages::rust;
use crate::{Error, Language, Manifest};

static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// What a project's README says about its SDK.
const IGNORED_SDK: &str = "\
`.weir/sdk` holds the SDK, and `.weir/sdk/README.md` is its manual. `weir build` restores that directory, so do not edit or
commit it. In a fresh clone, build before you run the unit test.";
const COMMITTED_SDK: &str = "\
`.weir/sdk`, at the root of the Cargo workspace, holds the SDK, and `.weir/sdk/README.md` is its manual. Commit that
directory, so that Cargo works in a fresh clone. Do not edit it, because `weir build` restores it.";

/// Returns the files below a directory, with relative paths.
fn below(directory: String) -> impl Iterator<Item = (&'static str, &'static [u8])> {
    let prefix = directory + "/";
    FILES.iter().filter_map(move |(path, content)| Some((path.strip_prefix(&prefix)?, *content)))
}

/// Returns a language's SDK.
pub(crate) fn sdk(language: &Language) -> Tree {
    let files = below(format!("sdk/{}", language.name));
    let mut sdk = Tree::from_iter(files.map(|(path, content)| (path.into(), content.to_vec())));
    if language.is_rust() {
        rust::sdk::make_standalone(&mut sdk);
    }
    sdk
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
        ("{{sdk}}", if language.is_rust() { COMMITTED_SDK } else { IGNORED_SDK }),
        ("{{requires}}", language.requires),
        ("{{ignore}}", &[&["/.weir/*", "/dist/"], language.ignore].concat().join("\n")),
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
