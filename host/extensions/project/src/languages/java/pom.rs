//! POM files, read only far enough to find the modules of a Maven project.
//!
//! Maven has the last word on what is found here, so a file that is missing or malformed is no error.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};

use quick_xml::de::{Deserializer, EntityResolver};
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::BytesText;
use serde::Deserialize;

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
    /// Whether it runs the shade plugin, or lets its children do so.
    pub(super) shades: bool,
    project: Project,
}

impl Pom {
    /// Reads a file, or the `pom.xml` of a directory.
    fn read(path: &Path) -> Option<Self> {
        let path = if path.is_dir() { path.join("pom.xml") } else { path.to_owned() };
        let bytes = fs::read(&path).ok()?;
        let xml = files::searchable(&bytes);
        let project =
            Project::deserialize(&mut Deserializer::from_str_with_resolver(&xml, AnyEntity)).ok()?;
        // Managing a plugin does not run it.
        let shades =
            xml.split("pluginManagement>").step_by(2).any(|part| part.contains("maven-shade-plugin"));
        Some(Self { dir: path.parent()?.canonicalize().ok()?, path, profiles: Vec::new(), shades, project })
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
        let relative = self.project.parent.as_ref()?.relative_path.as_deref().map_or("..", str::trim);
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
        let profiles = &self.project.profiles.profile;
        let id = |profile: &Profile| profile.id.as_deref().map_or("default", str::trim).to_owned();
        let is_default = |profile: &&Profile| profile.activation.active_by_default.trim() == "true";
        let mut modules = self.read_listed([&self.project.modules, &self.project.subprojects], &[]);
        for profile in profiles {
            // Naming a profile turns off those of its POM that are active by default.
            let ids = Vec::from_iter(profiles.iter().filter(is_default).chain([profile]).map(id));
            modules.extend(self.read_listed([&profile.modules, &profile.subprojects], &ids));
        }
        modules
    }

    fn read_listed(&self, lists: [&Modules; 2], profiles: &[String]) -> Vec<Self> {
        let read = |entry: &String| {
            let module = Self::read(&self.path.parent()?.join(self.expand(entry)))?;
            Some(Self { profiles: [&self.profiles[..], profiles].concat(), ..module })
        };
        lists.into_iter().flat_map(|list| &list.module).filter_map(read).collect()
    }

    /// Replaces the properties that this POM defines, including those in the value of another.
    fn expand(&self, text: &str) -> String {
        let properties = self.project.properties.iter().cycle().take(2 * self.project.properties.len());
        properties.fold(text.trim().to_owned(), |text, (name, value)| {
            text.replace(&format!("${{{name}}}"), value.trim())
        })
    }

    pub(super) fn group(&self) -> Option<String> {
        self.coordinate(&self.project.group_id, |parent| &parent.group_id)
    }

    pub(super) fn artifact(&self) -> Option<String> {
        self.coordinate(&self.project.artifact_id, |parent| &parent.artifact_id)
    }

    pub(super) fn version(&self) -> Option<String> {
        self.coordinate(&self.project.version, |parent| &parent.version)
    }

    /// Returns a coordinate of this POM or else of its parent, unless it depends on a property from elsewhere.
    fn coordinate(&self, own: &Option<String>, inherited: fn(&Parent) -> &Option<String>) -> Option<String> {
        let text = own.as_ref().or_else(|| inherited(self.project.parent.as_ref()?).as_ref())?;
        Some(self.expand(text)).filter(|text| !text.contains("${"))
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Project {
    group_id: Option<String>,
    artifact_id: Option<String>,
    version: Option<String>,
    parent: Option<Parent>,
    properties: BTreeMap<String, String>,
    modules: Modules,
    /// Maven 4's name for modules.
    subprojects: Modules,
    profiles: Profiles,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Parent {
    group_id: Option<String>,
    artifact_id: Option<String>,
    version: Option<String>,
    relative_path: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Modules {
    #[serde(alias = "subproject")]
    module: Vec<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Profiles {
    profile: Vec<Profile>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Profile {
    id: Option<String>,
    activation: Activation,
    modules: Modules,
    subprojects: Modules,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Activation {
    active_by_default: String,
}

/// Accepts the entities of HTML, such as `&oslash;` in a developer's name, as Maven does. Their text is not needed.
struct AnyEntity;

impl EntityResolver for AnyEntity {
    type Error = Infallible;

    fn capture(&mut self, _doctype: BytesText<'_>) -> Result<(), Infallible> {
        Ok(())
    }

    fn resolve(&self, entity: &str) -> Option<&str> {
        resolve_xml_entity(entity).or(Some("?"))
    }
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
    fn only_a_shade_plugin_that_runs_counts() {
        let root = tempfile::tempdir().unwrap();
        let plugin = "<plugins><plugin><artifactId>maven-shade-plugin</artifactId></plugin></plugins>";
        let managed = format!("<pluginManagement>{plugin}</pluginManagement>");
        for (build, shades) in [("", false), (&managed, false), (&format!("{managed}{plugin}"), true)] {
            let xml = format!("<project><build>{build}</build></project>");
            files::write(&root.path().join("pom.xml"), xml.as_bytes()).unwrap();
            assert_eq!(Pom::read(root.path()).unwrap().shades, shades, "{build}");
        }
    }

    #[test]
    fn pom_is_read_however_maven_accepts_it() {
        let root = tempfile::tempdir().unwrap();
        files::write(&root.path().join("r&d/pom.xml"), b"<project/>").unwrap();
        let xml = "<?xml version='1.0' encoding='ISO-8859-1'?>\r\n<!DOCTYPE project>\r\n<project xsi:schemaLocation='a'>
            <parent><groupId> g </groupId><version>${v}</version><relativePath/></parent><artifactId>a</artifactId>
            <name>S&oslash;ren Müller</name><description>a <b>bold</b> one</description>
            <properties>\r\n<v>${major}.2</v><major>1</major><owner>S&oslash;ren</owner><empty/>\r\n</properties>
            <modules>\r\n</modules><profiles>\r\n<profile><activation><jdk>17</jdk></activation></profile></profiles>
            <subprojects><subproject>r&amp;d</subproject></subprojects></project>";
        let with_bom = format!("\u{feff}{xml}");
        let latin1 = Vec::from_iter(xml.chars().map(|c| u8::try_from(c).unwrap()));
        let utf16 = Vec::from_iter(with_bom.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [xml.into(), latin1, utf16, with_bom.into()] {
            files::write(&root.path().join("pom.xml"), &bytes).unwrap();
            let pom = Pom::read(root.path()).unwrap();
            assert_eq!([pom.group(), pom.artifact(), pom.version()].map(Option::unwrap), ["g", "a", "1.2"]);
            assert_eq!(pom.with_modules().len(), 2);
        }
    }
}
