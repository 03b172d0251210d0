//! Membership of a Cargo workspace.
//!
//! Cargo refuses two copies of a package in one lock file, so the members inherit the SDK from the workspace.

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, value};

use super::cargo::{Member, Metadata};
use super::compiler::{self, Version};
use super::sdk;
use crate::Error;
use crate::files::{self, Tree};
use crate::project::SDK_DIR;

const MANIFEST: &str = "Cargo.toml";
const SDK_PACKAGE: &str = "weir-plugin-api";

/// A Cargo workspace.
pub(crate) struct Workspace {
    /// The canonical directory of its manifest.
    pub(crate) root: PathBuf,
    manifest: DocumentMut,
}

impl Workspace {
    /// Returns the workspace that Cargo would find for a package in a canonical directory.
    pub(crate) fn around(dir: &Path) -> Result<Option<Self>, Error> {
        for root in dir.ancestors() {
            if let Some(workspace) = Self::at(root)?
                && !workspace.excludes(dir)
            {
                return Ok(Some(workspace));
            }
        }
        Ok(None)
    }

    /// Returns the workspace from which the project in a canonical directory inherits the SDK.
    pub(crate) fn providing_sdk(dir: &Path) -> Result<Option<Self>, Error> {
        let Some(manifest) = read(dir)? else { return Ok(None) };
        if lookup(&manifest, &["dependencies", SDK_PACKAGE, "workspace"]).is_none() {
            return Ok(None);
        }
        match lookup(&manifest, &["package", "workspace"]).and_then(Item::as_str) {
            Some(root) => {
                Self::at(&dir.join(root).canonicalize().map_err(Error::io("open", dir.join(root)))?)
            }
            None => Self::around(dir),
        }
    }

    fn at(root: &Path) -> Result<Option<Self>, Error> {
        let manifest =
            read(root)?.filter(|manifest| manifest.get("workspace").is_some_and(Item::is_table_like));
        Ok(manifest.map(|manifest| Self { root: root.to_owned(), manifest }))
    }

    fn setting(&self, keys: &[&str]) -> Option<&Item> {
        lookup(&self.manifest, &[&["workspace"], keys].concat())
    }

    /// Returns whether a list such as `exclude` has this directory or one of its parents.
    fn lists(&self, key: &str, dir: &Path) -> bool {
        let entries = self.setting(&[key]).and_then(Item::as_array).into_iter().flatten();
        entries.filter_map(|entry| entry.as_str()).any(|entry| dir.starts_with(self.root.join(entry)))
    }

    fn excludes(&self, dir: &Path) -> bool {
        self.lists("exclude", dir) && !self.lists("members", dir)
    }

    /// Returns whether weir maintains the workspace's SDK. A workspace may take it from elsewhere.
    pub(crate) fn has_own_sdk(&self) -> bool {
        let Some(dependency) = self.setting(&["dependencies", SDK_PACKAGE]) else { return true };
        let path = dependency.get("path").and_then(Item::as_str);
        path.is_some_and(|path| self.root.join(path) == self.root.join(SDK_DIR))
    }

    /// Fails if the member in `dir` has a compiler that is too old for the SDK. Cargo would refuse the whole workspace.
    pub(crate) fn check_compiler(&self, dir: &Path) -> Result<(), Error> {
        let needed = sdk::rust_version();
        match compiler::version(dir) {
            Some(version) if version < needed => Err(Error::Invalid(format!(
                "the SDK needs Rust {needed} or later, but the Cargo workspace in {} uses {version}: upgrade it, or \
                 list a directory in workspace.exclude and create the project there, with a toolchain of its own",
                self.root.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Warns if the workspace claims to support an older Rust than the SDK does. This machine's compiler is newer, so
    /// only a colleague or CI would notice.
    fn check_rust_version(&self, members: &[Member], report: &dyn Fn(&str)) {
        let needed = sdk::rust_version();
        let shared = self.setting(&["package", "rust-version"]).and_then(Item::as_str);
        let declared = members.iter().filter_map(|member| member.rust_version.as_deref()).chain(shared);
        if let Some(oldest) = declared.filter_map(Version::parse).min()
            && oldest < needed
        {
            report(&format!(
                "Warning: the SDK needs Rust {needed} or later, so the whole Cargo workspace no longer builds with \
                 its rust-version {oldest}; a project in a directory of workspace.exclude would not affect it"
            ));
        }
    }

    /// Turns the files of a standalone project into those of a member.
    pub(crate) fn adapt(&self, template: &mut Tree) {
        template.remove(Path::new("rust-toolchain.toml"));
        let file = template.get_mut(Path::new(MANIFEST)).expect("the template has a manifest");
        let mut manifest: DocumentMut = String::from_utf8_lossy(file).parse().expect("the template is valid");
        manifest.remove("workspace");
        manifest.remove("profile");
        let mut sdk = InlineTable::from_iter([("workspace", true)]);
        sdk.insert("features", Array::from_iter(["log"]).into());
        manifest["dependencies"][SDK_PACKAGE] = value(sdk);
        if self.setting(&["lints"]).is_some() {
            manifest["lints"] = Table::from_iter([("workspace", true)]).into();
        }
        *file = manifest.to_string().into_bytes();
    }

    /// Declares the SDK, and adds the project in a canonical directory unless a pattern of `members` matches it.
    /// After an error, the manifest is as it was.
    pub(crate) fn add_member(mut self, dir: &Path, report: &dyn Fn(&str)) -> Result<(), Error> {
        let path = self.root.join(MANIFEST);
        let original = files::read(&path)?;
        self.try_add_member(dir, report).or_else(|error| files::write(&path, &original).and(Err(error)))
    }

    /// Excludes a project in another language if a pattern of `members` may match its canonical directory. Cargo would
    /// otherwise fail for lack of its manifest.
    pub(crate) fn keep_out(mut self, dir: &Path, report: &dyn Fn(&str)) -> Result<(), Error> {
        let members = self.setting(&["members"]).and_then(Item::as_array).into_iter().flatten();
        let prefixes = Vec::from_iter(
            members.filter_map(|member| Some(member.as_str()?.split_once(['*', '?', '['])?.0)),
        );
        let may_match =
            |prefix: &str| dir.to_string_lossy().starts_with(&*self.root.join(prefix).to_string_lossy());
        if prefixes.into_iter().any(may_match) {
            let entry = dir.strip_prefix(&self.root).unwrap_or(dir).to_string_lossy();
            self.append("exclude", &entry)?;
            self.write()?;
            report(&format!("Added {entry} to workspace.exclude in {}", self.root.join(MANIFEST).display()));
        }
        Ok(())
    }

    fn try_add_member(&mut self, dir: &Path, report: &dyn Fn(&str)) -> Result<(), Error> {
        // As members, the SDK's crates would be part of the team's tests and lints.
        if self.has_own_sdk() && !self.lists("exclude", &self.root.join(SDK_DIR)) {
            self.append("exclude", ".weir")?;
        }
        if self.setting(&["dependencies", SDK_PACKAGE]).is_none() {
            let dependencies = &mut self.manifest["workspace"]["dependencies"];
            let dependencies = dependencies.or_insert(toml_edit::table()).as_table_like_mut();
            let dependencies = dependencies.ok_or_else(|| invalid(&self.root, "dependencies", "a table"))?;
            dependencies.insert(SDK_PACKAGE, value(InlineTable::from_iter([("path", SDK_DIR)])));
        }
        let members = self.save()?.packages;
        if !members.iter().any(|member| member.manifest_path == dir.join(MANIFEST)) {
            self.append("members", &dir.strip_prefix(&self.root).unwrap_or(dir).to_string_lossy())?;
            self.save()?;
        }
        self.check_rust_version(&members, report);
        Ok(())
    }

    /// Appends to a list, on a line of its own if the previous entry has one.
    fn append(&mut self, key: &str, entry: &str) -> Result<(), Error> {
        let list = self.manifest["workspace"][key].or_insert(value(Array::new())).as_array_mut();
        let list = list.ok_or_else(|| invalid(&self.root, key, "an array"))?;
        let prefix = list.iter().last().and_then(|last| last.decor().prefix()?.as_str());
        let Some((_, indentation)) = prefix.and_then(|prefix| prefix.rsplit_once('\n')) else {
            list.push(entry);
            return Ok(());
        };
        // A comment after the previous entry stays on its line. Without a comma, it is that entry's suffix.
        let suffix = list.iter().last().and_then(|last| last.decor().suffix()?.as_str()).unwrap_or_default();
        let comment = [suffix, list.trailing().as_str().unwrap_or_default()].concat();
        let prefix = format!("{}\n{indentation}", comment.trim_end());
        if let Some(last) = list.iter_mut().last() {
            last.decor_mut().set_suffix("");
        }
        list.push_formatted(toml_edit::Value::from(entry).decorated(prefix, ""));
        list.set_trailing_comma(true);
        list.set_trailing("\n");
        Ok(())
    }

    /// Writes the manifest, and checks that Cargo can load the workspace.
    fn save(&self) -> Result<Metadata, Error> {
        self.write()?;
        Metadata::load(&self.root)
    }

    fn write(&self) -> Result<(), Error> {
        let path = self.root.join(MANIFEST);
        let mut text = self.manifest.to_string();
        if files::read(&path)?.ends_with(b"\r\n") {
            text = text.replace("\r\n", "\n").replace('\n', "\r\n");
        }
        files::write(&path, text.as_bytes())
    }
}

/// Reads the manifest in a directory, if it has one.
fn read(dir: &Path) -> Result<Option<DocumentMut>, Error> {
    let path = dir.join(MANIFEST);
    let text = match weir_text::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", &path)(error)),
    };
    text.parse().map(Some).map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))
}

fn lookup<'a>(manifest: &'a DocumentMut, keys: &[&str]) -> Option<&'a Item> {
    keys.iter().try_fold(manifest.as_item(), |item, key| item.get(key))
}

fn invalid(root: &Path, key: &str, expected: &str) -> Error {
    Error::Invalid(format!("{}: workspace.{key} must be {expected}", root.join(MANIFEST).display()))
}
