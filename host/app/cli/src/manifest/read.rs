//! Reads the TOML files of a manifest, and knows the file and line of each item.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use serde_json::Value as Json;
use toml::{Table, Value};
use weir_client::admin::model;
use weir_client::admin::model::{
    Binding, Filter, Manifest, ManifestExtension, ManifestLister, ManifestTable,
};
use weir_client::admin::routes::{ExportManifest, ListTables};
use weir_client::{Admin, AdminError};
use weir_filter::BindingEntry;
use weir_oci::Reference;
use weir_server::config::{ConfigError, ConfigIssue, KeyLines, parse_toml};

use super::table_files::{self, TableFile};
use crate::output::Format;
use crate::{arguments, artifact};

const EXTENSION_KEYS: &[&str] = &["class", "artifact", "signature", "config", "config-json"];
const TABLE_KEYS: &[&str] = &["name", "file", "key", "max-age", "format", "encoding", "columns"];
const CLASS_KEYS: &[&str] = &["class", "config", "config-json"];

/// A manifest without its artifacts.
#[derive(Default)]
pub(super) struct Files {
    pub(super) manifest: Manifest,
    /// The artifact and the signature of each extension.
    sources: Vec<(Option<PathBuf>, Option<PathBuf>)>,
    /// The file of each lookup table.
    table_files: Vec<Option<PathBuf>>,
    /// Where each item is written, by the name that the server gives it. The reasons are empty.
    places: BTreeMap<String, ConfigIssue>,
    issues: Vec<ConfigIssue>,
    /// Whether any file has a key.
    has_content: bool,
}

/// A key within a file, and what is wrong with its value.
type Problem = (String, String);

/// A table, and its key within the file.
struct Item<'a> {
    table: &'a Table,
    key: String,
}

/// Returns the TOML files of a directory, sorted by name. Hidden files belong to editors and other tools.
pub(super) fn toml_files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries =
        fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> =
        entries.with_context(|| format!("cannot read the directory {}", directory.display()))?;
    paths.retain(|path| {
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        !is_hidden && path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml"))
    });
    paths.sort();
    Ok(paths)
}

/// Returns a file with bindings in a subdirectory, which is no part of the manifest. Links are not followed.
pub(super) fn nested_bindings(directory: &Path) -> Option<PathBuf> {
    let has_bindings = |path: &PathBuf| {
        let table = weir_text::read(path).ok().and_then(|text| text.parse::<Table>().ok());
        table.is_some_and(|table| table.contains_key("bindings"))
    };
    let is_visible_directory = |entry: &fs::DirEntry| {
        entry.file_type().is_ok_and(|it| it.is_dir())
            && !entry.file_name().as_encoded_bytes().starts_with(b".")
    };
    fs::read_dir(directory).ok()?.flatten().filter(is_visible_directory).find_map(|entry| {
        let inner = entry.path();
        toml_files(&inner).ok()?.into_iter().find(has_bindings).or_else(|| nested_bindings(&inner))
    })
}

impl Files {
    pub(super) fn read(directory: &Path) -> anyhow::Result<Self> {
        let (paths, mut files) = (toml_files(directory)?, Self::default());
        if paths.is_empty() {
            bail!("{} has no .toml file; weir export writes one", directory.display());
        }
        for path in paths {
            files.add_file(
                &path,
                &weir_text::read(&path).with_context(|| format!("cannot read {}", path.display()))?,
            );
        }
        files.check()?;
        // Pruning would remove everything because of a truncated file.
        if !files.has_content {
            bail!(
                "the .toml files of {} are empty; to manage nothing, write `bindings = []`",
                directory.display()
            );
        }
        Ok(files)
    }

    fn check(&mut self) -> anyhow::Result<()> {
        if self.issues.is_empty() {
            Ok(())
        } else {
            Err(ConfigError::Invalid(std::mem::take(&mut self.issues)).into())
        }
    }

    fn add_file(&mut self, path: &Path, text: &str) {
        let origin = path.display().to_string();
        let (table, lines) = parse_toml(text).unwrap_or_else(|errors| {
            self.issues.extend(errors.into_iter().map(|(line, reason)| ConfigIssue {
                origin: origin.clone(),
                line: Some(line),
                key: String::new(),
                reason: format!("is not valid TOML: {reason}"),
            }));
            (Table::new(), KeyLines::default())
        });
        let issue = |(key, reason): Problem| ConfigIssue {
            origin: origin.clone(),
            line: lines.line(&key),
            key,
            reason,
        };
        let (directory, first) = (path.parent().unwrap_or(path), self.issues.len());
        self.has_content |= !table.is_empty();
        for (section, value) in &table {
            let items = match (section.as_str(), value) {
                ("extensions" | "tables" | "bindings", Value::Array(items)) => {
                    items.iter().enumerate().map(|(i, it)| (format!("{section}[{i}]"), it)).collect()
                }
                ("lister", _) => vec![(section.clone(), value)],
                _ => {
                    self.issues.push(issue((
                        section.clone(),
                        "is not part of a manifest; expected [[extensions]], [[tables]], [[bindings]] or [lister]"
                            .to_owned(),
                    )));
                    continue;
                }
            };
            for (key, value) in items {
                match self.add_item(section, key.clone(), value, directory) {
                    Ok(name) => drop(self.places.insert(name, issue((key, String::new())))),
                    Err(problem) => self.issues.push(issue(problem)),
                }
            }
        }
        self.issues[first..].sort_by_key(|issue| issue.line);
    }

    /// Returns the server's name for the item.
    fn add_item(
        &mut self,
        section: &str,
        key: String,
        value: &Value,
        directory: &Path,
    ) -> Result<String, Problem> {
        let Manifest { extensions, tables, bindings, lister, .. } = &mut self.manifest;
        match section {
            "extensions" => {
                let (item, mut extension) =
                    (Item::new(key, value, EXTENSION_KEYS)?, ManifestExtension::default());
                (extension.class, extension.config) = item.class()?;
                let (source, signature) = (item.text("artifact")?, item.text("signature")?);
                if source.is_none() && signature.is_some() {
                    return Err(item.problem("signature", "needs an artifact"));
                }
                let source = source.map(|source| item.source(source, directory)).transpose()?;
                self.sources.push((source, signature.map(|file| directory.join(file))));
                extensions.push(extension);
                Ok(format!("extensions[{}]", extensions.len() - 1))
            }
            "tables" => {
                let (item, mut table) = (Item::new(key, value, TABLE_KEYS)?, ManifestTable::default());
                (table.name, table.key) = (
                    item.text("name")?.ok_or_else(|| item.problem("name", "is missing"))?,
                    item.text("key")?,
                );
                let max_age = item.text("max-age")?.as_deref().map(arguments::max_age).transpose();
                table.max_age =
                    max_age.map_err(|reason| item.problem("max-age", &format!("is invalid: {reason}")))?;
                table.format = item.text("format")?;
                table.encoding = item.text("encoding")?;
                table.columns = item.get("columns", "a list of names", texts)?;
                let file = item.text("file")?;
                if file.is_none()
                    && (table.format.is_some() || table.encoding.is_some() || table.columns.is_some())
                {
                    return Err(
                        item.problem("file", "is missing; format, encoding and columns apply only to a file")
                    );
                }
                // Otherwise the manifest would work only on a server that has the table already.
                if file.is_some() && table.key.is_none() {
                    return Err(item.problem("key", "is missing; a table with a file needs it"));
                }
                self.table_files.push(file.map(|file| directory.join(file)));
                tables.push(table);
                Ok(format!("tables[{}]", tables.len() - 1))
            }
            "bindings" => {
                let keys = BindingEntry::keys();
                let keys = Vec::from_iter(keys.iter().map(String::as_str));
                bindings.push(Item::new(key, value, &keys)?.binding()?);
                Ok(format!("bindings[{}]", bindings.len() - 1))
            }
            _ => match self.places.get("lister") {
                Some(other) => Err((key, format!("is also set in {}", other.origin))),
                None => {
                    let chosen = lister.insert(ManifestLister::default());
                    (chosen.class, chosen.config) = Item::new(key, value, CLASS_KEYS)?.class()?;
                    Ok("lister".to_owned())
                }
            },
        }
    }

    /// Adds the digests of the artifacts, and returns those that the server lacks.
    pub(super) async fn load_artifacts(
        &mut self,
        admin: &Admin,
        tenant: Option<&str>,
        format: Format,
    ) -> anyhow::Result<Vec<Bytes>> {
        let mut artifacts = Vec::new();
        if self.sources.iter().all(|(source, _)| source.is_none()) {
            return Ok(artifacts);
        }
        let server =
            admin.call(ExportManifest { tenant: tenant.map(Into::into), running: false, all: true }).await?;
        for (i, (extension, (source, signature))) in
            self.manifest.extensions.iter_mut().zip(&self.sources).enumerate()
        {
            let Some(source) = source else { continue };
            match artifact::fetch(source, signature.as_deref(), format).await {
                Ok(component) => {
                    extension.sha256 = Some(weir_registry::digest_of(&component.bytes));
                    if !server
                        .extensions
                        .iter()
                        .any(|it| (&it.class, &it.sha256) == (&extension.class, &extension.sha256))
                    {
                        (extension.size, extension.signature) =
                            (Some(component.bytes.len() as u64), component.signature);
                        artifacts.push(component.bytes.into());
                    }
                }
                Err(error) if is_fault_of_registry(&error) => return Err(error),
                Err(error) => {
                    let reason = format!("is invalid: {}", crate::failure::format_error(&error));
                    self.issues
                        .push(ConfigIssue { reason, ..self.places[&format!("extensions[{i}]")].clone() });
                }
            }
        }
        self.check().map(|()| artifacts)
    }

    /// Adds the sizes of the tables' files, and returns the files. `artifact_bytes` of the request are taken.
    pub(super) async fn load_tables(
        &mut self,
        admin: &Admin,
        artifact_bytes: u64,
    ) -> anyhow::Result<Vec<Bytes>> {
        if self.table_files.iter().all(Option::is_none) {
            return Ok(Vec::new());
        }
        let (server, mut files) = (admin.call(ListTables {}).await?, Vec::new());
        for (i, (table, path)) in self.manifest.tables.iter_mut().zip(&self.table_files).enumerate() {
            let Some(path) = path else { continue };
            match crate::table_file::read(
                path,
                weir_table::max_file_bytes(table.format.as_deref(), server.max_size),
            ) {
                Ok(bytes) => files.push(TableFile { table, path, bytes }),
                Err(error) => {
                    let reason = format!("is invalid: {}", crate::failure::format_error(&error));
                    self.issues.push(ConfigIssue { reason, ..self.places[&format!("tables[{i}]")].clone() });
                }
            }
        }
        if !self.issues.is_empty() {
            return Err(ConfigError::Invalid(std::mem::take(&mut self.issues)).into());
        }
        table_files::select(files, &server, artifact_bytes)
    }

    /// Replaces the names of items in the server's refusal with their files and lines.
    pub(super) fn locate(&self, error: AdminError) -> anyhow::Error {
        let AdminError::Refused { reason, problems, status: http::StatusCode::UNPROCESSABLE_ENTITY, .. } =
            &error
        else {
            return error.into();
        };
        let issue =
            |problem: &model::Problem| match problem.item.as_ref().and_then(|item| self.places.get(item)) {
                Some(place) => {
                    ConfigIssue { reason: format!("is invalid: {}", problem.reason), ..place.clone() }
                }
                None => ConfigIssue {
                    origin: "the manifest".to_owned(),
                    line: None,
                    key: String::new(),
                    reason: format!("cannot be applied: {problem}"),
                },
            };
        let issues = match problems.is_empty() {
            true => vec![issue(&model::Problem::new(None, reason))],
            false => problems.iter().map(issue).collect(),
        };
        ConfigError::Invalid(issues).into()
    }
}

/// Returns whether a registry has failed or refused a pull, which says nothing about the manifest.
fn is_fault_of_registry(error: &anyhow::Error) -> bool {
    error.is::<weir_oci::OciError>()
        && !matches!(
            crate::failure::code_of(error),
            Some(model::ErrorCode::Invalid | model::ErrorCode::NotFound)
        )
}

impl<'a> Item<'a> {
    fn new(key: String, value: &'a Value, known: &[&str]) -> Result<Self, Problem> {
        let Value::Table(table) = value else { return Err((key, format!("is {value}, expected a table"))) };
        let item = Self { table, key };
        let Some(unknown) = table.keys().find(|name| !known.contains(&name.as_str())) else {
            return Ok(item);
        };
        let hint = weir_text::nearest(unknown, known)
            .map_or_else(|| format!("expected {}", known.join(", ")), |it| format!("did you mean {it}?"));
        Err(item.problem(unknown, &format!("is not a known key; {hint}")))
    }

    fn problem(&self, name: &str, reason: &str) -> Problem {
        (format!("{}.{name}", self.key), reason.to_owned())
    }

    fn get<T>(
        &self,
        name: &str,
        expected: &str,
        convert: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        let convert = |value| {
            convert(value).ok_or_else(|| self.problem(name, &format!("is {value}, expected {expected}")))
        };
        self.table.get(name).map(convert).transpose()
    }

    fn text(&self, name: &str) -> Result<Option<String>, Problem> {
        self.get(name, "a string", |value| value.as_str().map(str::to_owned))
    }

    /// Returns the class and its configuration.
    fn class(&self) -> Result<(String, Option<Json>), Problem> {
        let class = self.text("class")?.ok_or_else(|| self.problem("class", "is missing"))?;
        let config = match (self.table.get("config"), self.text("config-json")?) {
            (None, None) => None,
            (Some(value), None) => Some(to_json(value).map_err(|reason| self.problem("config", &reason))?),
            (None, Some(text)) => {
                let json = weir_text::json::from_slice(text.as_bytes());
                Some(
                    json.map_err(|error| {
                        self.problem("config-json", &format!("is not valid JSON: {error}"))
                    })?,
                )
            }
            (Some(_), Some(_)) => {
                return Err(self.problem("config-json", "cannot be used together with config"));
            }
        };
        Ok((class, config))
    }

    fn source(&self, text: String, directory: &Path) -> Result<PathBuf, Problem> {
        if !text.starts_with(Reference::SCHEME) {
            return Ok(directory.join(text));
        }
        match Reference::parse(&text)
            .map_err(|reason| self.problem("artifact", &format!("is invalid: {reason}")))?
            .is_pinned()
        {
            true => Ok(text.into()),
            false => Err(self.problem(
                "artifact",
                "has no digest, and a tag can move; add @sha256:…, as weir extension push prints it",
            )),
        }
    }

    fn binding(&self) -> Result<Binding, Problem> {
        let filters = self
            .get("filters", "a list", Value::as_array)?
            .ok_or_else(|| self.problem("filters", "is missing"))?;
        let filter = |(i, value): (usize, &Value)| match value {
            Value::String(class) => Ok(Filter::Class(class.clone())),
            _ => Item::new(format!("{}.filters[{i}]", self.key), value, CLASS_KEYS)?
                .class()
                .map(|(class, config)| Filter::Configured { class, config }),
        };
        Ok(Binding {
            topic: self.text("topic")?,
            pattern: self.text("pattern")?,
            group: self.text("group")?,
            subscription: self.text("subscription")?,
            filters: filters.iter().enumerate().map(filter).collect::<Result<_, _>>()?,
            on_failure: self.text("on-failure")?,
            all_consumers: self.get("all-consumers", "true or false", Value::as_bool)?.unwrap_or(false),
            required: self.text("required")?,
            sees: self.text("sees")?,
            except_roles: self.get("except-roles", "a list of roles", texts)?.unwrap_or_default(),
            copies_in: self.get("copies-in", "a list of patterns", texts)?.unwrap_or_default(),
            no_copies_in: self.get("no-copies-in", "a list of patterns", texts)?.unwrap_or_default(),
            ..Binding::default()
        })
    }
}

fn texts(value: &Value) -> Option<Vec<String>> {
    value.as_array()?.iter().map(|item| Some(item.as_str()?.to_owned())).collect()
}

/// Fails for the values that JSON lacks.
pub(super) fn to_json(value: &Value) -> Result<Json, String> {
    Ok(match value {
        Value::Array(items) => items.iter().map(to_json).collect::<Result<_, _>>()?,
        Value::Table(table) => Json::Object(
            table
                .iter()
                .map(|(key, value)| Ok((key.clone(), to_json(value)?)))
                .collect::<Result<_, String>>()?,
        ),
        Value::Datetime(time) => {
            return Err(format!("has the date or time {time}, which JSON lacks; put it in quotes"));
        }
        Value::Float(number) if !number.is_finite() => {
            return Err(format!("has {value}, expected a finite number"));
        }
        plain => serde_json::json!(plain),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn parse(text: &str) -> Result<Manifest, String> {
        let mut files = Files::default();
        files.add_file(Path::new("m.toml"), text);
        files.check().map(|()| files.manifest).map_err(|error| error.to_string())
    }

    #[test]
    fn errors_name_the_line_and_the_key() {
        for (text, expected) in [
            ("\n[[binding]]", "line 2: binding is not part of a manifest"),
            ("[bindings]\ntopic = 't'", "line 1: bindings is not part of a manifest"),
            (
                "[[bindings]]\nfilters = []\nsubscripton = 's'",
                "line 3: bindings[0].subscripton is not a known key; did you mean subscription?",
            ),
            ("[[bindings]]\ntopic = 't'", "line 1: bindings[0].filters is missing"),
            (
                "[[bindings]]\nfilters = [\n'a',\n{ class = 'a', conf = 1 }]",
                "line 4: bindings[0].filters[1].conf is not a known key",
            ),
            ("[[bindings]]\nfilters = 'a'", "line 2: bindings[0].filters is \"a\", expected a list"),
            (
                "[[extensions]]\nclass = 'a'\nconfig = { from = 2026-01-01 }",
                "line 3: extensions[0].config has the date or time 2026-01-01",
            ),
            ("[[extensions]]\nclass = 'a'\nconfig = [nan]", "expected a finite number"),
            (
                "[[extensions]]\nclass = 'a'\nartifact = 'oci://r.example/a:1'",
                "line 3: extensions[0].artifact has no digest",
            ),
            ("[lister]\nclass = 'a'\nconfig-json = '{'", "line 3: lister.config-json is not valid JSON"),
            ("[[tables]]\nname = 't'\nfile = 't.csv'", "line 1: tables[0].key is missing"),
            ("[[tables]]\nname = 't'\nmax-age = '0s'", "line 3: tables[0].max-age is invalid"),
            ("[lister]\nclass = a", "line 2 is not valid TOML"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with("m.toml, line") && error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn fuzz_manifest() {
        let seeds = [
            "[[extensions]]\nclass = 'a'\nartifact = 'oci://r/a@sha256:00'\nconfig = { a = [1.5] }\n[lister]\nclass = 'b'\nconfig-json = 'null'",
            "[[bindings]]\ntopic = 't'\nfilters = ['a', { class = 'b', config = 1 }]\nall-consumers = true",
            "[[tables]]\nname = 't'\nfile = 't.csv'\nkey = 'id'\nmax-age = '1h'",
        ];
        weir_fuzz::fuzz(&seeds.map(Vec::from), |bytes, _| {
            let error = parse(&String::from_utf8_lossy(bytes)).err().unwrap_or_default();
            assert!(error.lines().all(|line| line.starts_with("m.toml")), "{error}");
        });
    }
}
