//! POM files, read only far enough to find the modules of a Maven project.
//!
//! Maven has the last word on what is found here, so a file that is missing or malformed is no error.

use std::fs;
use std::path::{Path, PathBuf};

use crate::files;

/// A POM, and how an enclosing one lists it.
#[derive(Clone)]
pub(super) struct Pom {
    /// The canonical directory.
    pub(super) dir: PathBuf,
    /// The file, by the path that Maven follows to it.
    pub(super) path: PathBuf,
    /// The profiles that must be active for Maven to find it.
    pub(super) profiles: Vec<String>,
    project: Element,
}

impl Pom {
    /// Reads a file, or the `pom.xml` of a directory.
    fn read(path: &Path) -> Option<Self> {
        let path = if path.is_dir() { path.join("pom.xml") } else { path.to_owned() };
        let document = Element::parse(&files::searchable(&fs::read(&path).ok()?))?;
        let project = document.children.into_iter().next()?;
        Some(Self { dir: path.parent()?.canonicalize().ok()?, path, profiles: Vec::new(), project })
    }

    /// Returns the POMs in a canonical directory and above it, and their parents.
    pub(super) fn around(dir: &Path) -> Vec<Self> {
        let mut found = Vec::<Self>::new();
        for ancestor in dir.ancestors() {
            let mut next = Self::read(ancestor);
            while let Some(pom) = next.filter(|pom| !found.iter().any(|known| known.is_same(pom))) {
                next = pom.parent();
                found.push(pom);
            }
        }
        found
    }

    fn is_same(&self, other: &Self) -> bool {
        self.dir == other.dir && self.path.file_name() == other.path.file_name()
    }

    fn parent(&self) -> Option<Self> {
        let relative = self.project.child("parent")?.text_of("relativePath").unwrap_or("..");
        Self::read(&self.dir.join(relative).canonicalize().ok()?)
    }

    /// Returns this POM, followed by the modules that it lists at any depth and in any profile.
    pub(super) fn with_modules(self) -> Vec<Self> {
        let mut all = vec![self];
        let mut visited = 0;
        while let Some(pom) = all.get(visited) {
            for module in pom.modules() {
                if !all.iter().any(|known| known.is_same(&module)) {
                    all.push(module);
                }
            }
            visited += 1;
        }
        all
    }

    fn modules(&self) -> Vec<Self> {
        let profiles = self.project.child("profiles").map_or(&[][..], |profiles| &profiles.children);
        let id = |profile: &Element| profile.text_of("id").unwrap_or("default").to_owned();
        let is_default = |profile: &&Element| {
            profile.child("activation").and_then(|when| when.text_of("activeByDefault")) == Some("true")
        };
        let mut modules = self.listed_in(&self.project, &[]);
        for profile in profiles {
            // Naming a profile turns off those of its POM that are active by default.
            let ids = Vec::from_iter(profiles.iter().filter(is_default).chain([profile]).map(id));
            modules.extend(self.listed_in(profile, &ids));
        }
        modules
    }

    fn listed_in(&self, section: &Element, profiles: &[String]) -> Vec<Self> {
        // The second name is Maven 4's.
        let lists = ["modules", "subprojects"].into_iter().filter_map(|name| section.child(name));
        let read = |entry: &Element| {
            let module = Self::read(&self.path.parent()?.join(self.expand(entry.text.trim())))?;
            Some(Self { profiles: [&self.profiles[..], profiles].concat(), ..module })
        };
        lists.flat_map(|list| &list.children).filter_map(read).collect()
    }

    /// Replaces the properties that this POM defines.
    fn expand(&self, text: &str) -> String {
        let properties = self.project.child("properties").into_iter().flat_map(|all| &all.children);
        properties.fold(text.to_owned(), |text, property| {
            text.replace(&format!("${{{}}}", property.name), property.text.trim())
        })
    }

    /// Returns the `groupId`, `artifactId` or `version`, unless it depends on a property from elsewhere.
    pub(super) fn coordinate(&self, name: &str) -> Option<String> {
        let text = self.project.text_of(name).or_else(|| self.project.child("parent")?.text_of(name))?;
        Some(self.expand(text)).filter(|text| !text.contains("${"))
    }
}

/// An XML element, without its attributes.
#[derive(Clone, Default)]
struct Element {
    name: String,
    text: String,
    children: Vec<Self>,
}

impl Element {
    /// Nesting at which a file is taken to be no POM.
    const MAX_DEPTH: usize = 100;

    /// Returns a nameless element that holds the document's root.
    fn parse(mut xml: &str) -> Option<Self> {
        let mut open = vec![Self::default()];
        while let Some((text, markup)) = xml.split_once('<') {
            open.last_mut()?.text.push_str(&text.replace("&amp;", "&"));
            if let Some(comment) = markup.strip_prefix("!--") {
                xml = comment.split_once("-->")?.1;
                continue;
            }
            if let Some(data) = markup.strip_prefix("![CDATA[") {
                let (text, rest) = data.split_once("]]>")?;
                open.last_mut()?.text.push_str(text);
                xml = rest;
                continue;
            }
            let (tag, rest) = split_tag(markup)?;
            xml = rest;
            if !tag.starts_with(['/', '?', '!']) {
                let name = tag.trim_end_matches('/').split_whitespace().next()?.to_owned();
                open.push(Self { name, ..Self::default() });
            }
            if open.len() > Self::MAX_DEPTH {
                return None;
            }
            if tag.starts_with('/') || tag.ends_with('/') {
                let closed = open.pop()?;
                open.last_mut()?.children.push(closed);
            }
        }
        open.into_iter().next()
    }

    fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    fn text_of(&self, name: &str) -> Option<&str> {
        self.child(name).map(|child| child.text.trim())
    }
}

/// Splits at the `>` that ends a tag. The value of an attribute can contain one too.
fn split_tag(markup: &str) -> Option<(&str, &str)> {
    let mut quote = None;
    for (index, character) in markup.char_indices() {
        match (quote, character) {
            (None, '>') => return Some((&markup[..index], &markup[index + 1..])),
            (None, '"' | '\'') => quote = Some(character),
            (Some(opening), _) if opening == character => quote = None,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_found_however_they_are_listed() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let top = "<properties><where>by/property</where></properties>
            <modules><module> nested </module><module>a/b/</module><module>named/other.xml</module>
              <module>${where}</module><module><![CDATA[r&d]]></module><module>missing</module>
              <!-- <module>commented</module> --></modules>
            <build a='>'><modules><module>configured</module></modules><empty/></build>
            <profiles><profile><id>usual</id><activation><activeByDefault>true</activeByDefault></activation></profile>
              <profile><id>extra</id><modules><module>optional</module></modules></profile></profiles>";
        let files = [
            ("pom.xml", top),
            ("nested/pom.xml", "<modules><module>../beside</module><module>..</module></modules>"),
            ("optional/pom.xml", "<modules><module>inner</module></modules>"),
            ("named/other.xml", ""),
            ("flat/parent/pom.xml", "<modules><module>../child</module></modules>"),
            ("flat/child/pom.xml", "<parent><relativePath>../parent</relativePath></parent>"),
        ];
        let plain = ["a/b", "by/property", "r&d", "beside", "optional/inner", "commented", "configured"];
        let plain = plain.map(|dir| format!("{dir}/pom.xml"));
        for (file, content) in files.into_iter().chain(plain.iter().map(|file| (file.as_str(), ""))) {
            let xml = format!("<?xml version=\"1.0\"?>\n<project xmlns=\"a/b\">{content}</project>");
            files::write(&root.join(file), xml.as_bytes()).unwrap();
        }
        let relative = |pom: &Pom| pom.dir.strip_prefix(&root).unwrap().display().to_string();

        let all = Pom::read(&root).unwrap().with_modules();
        let expected =
            ["", "nested", "a/b", "named", "by/property", "r&d", "optional", "beside", "optional/inner"];
        assert_eq!(Vec::from_iter(all.iter().map(relative)), expected);
        assert!(all[7].profiles.is_empty());
        assert_eq!(all[8].profiles, ["usual", "extra"]);

        let around = Pom::around(&root.join("flat/child"));
        assert_eq!(Vec::from_iter(around.iter().take(3).map(relative)), ["flat/child", "flat/parent", ""]);
    }

    #[test]
    fn fuzz_xml() {
        let seed = b"<?xml?><a b='>'><!-- c --><d/><e>&amp;<![CDATA[<]]></e></a>";
        weir_fuzz::fuzz(&[seed.to_vec()], |bytes, _| {
            let xml = String::from_utf8_lossy(bytes);
            let elements = Element::parse(&xml).map_or(Vec::new(), |document| document.children);
            assert!(elements.iter().all(|element| xml.contains(&element.name)));
        });
    }
}
