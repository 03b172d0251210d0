//! Writes a manifest as TOML, with the artifacts beside it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value as Json;
use toml::Value;
use weir_client::Admin;
use weir_client::admin::model::{Binding, Filter, Manifest, ManifestExtension, ManifestTable};
use weir_client::admin::routes::{DownloadArtifact, ListTables};
use weir_model::ErrorCode;

use super::read::{to_json, toml_files};
use super::table_files;
use crate::arguments;
use crate::failure::Coded;

const FILE_NAME: &str = "manifest.toml";
const ARTIFACTS: &str = "artifacts";

/// Maximum length of a file's name without its extension. File systems allow 255 bytes in all.
const MAX_STEM_BYTES: usize = 200;

/// Sets the formats of the tables, and returns the path of the TOML file. Nothing is written until everything has been downloaded.
pub(super) async fn write(
    directory: &Path,
    manifest: &mut Manifest,
    admin: &Admin,
) -> anyhow::Result<PathBuf> {
    let file = directory.join(FILE_NAME);
    if directory.exists()
        && let Some(other) = toml_files(directory)?.into_iter().find(|other| *other != file)
    {
        bail!(Coded(
            ErrorCode::Conflict,
            format!(
                "{} would be read together with the export; use a directory without other .toml files",
                other.display()
            )
        ));
    }
    let mut files = Vec::new();
    for ManifestExtension { class, sha256, signature, .. } in &manifest.extensions {
        let Some(sha256) = sha256 else { continue };
        // The class becomes a file name.
        arguments::class(class).map_err(|reason| anyhow!(reason))?;
        let bytes = admin.download(DownloadArtifact { class: class.clone() }).await?;
        ensure!(
            weir_registry::digest_of(&bytes) == *sha256,
            Coded(ErrorCode::Conflict, format!("{class} has changed during the export; run it again"))
        );
        files.push((artifact_path(manifest, class, "wasm"), bytes));
        files.extend(
            signature
                .as_ref()
                .map(|text| (artifact_path(manifest, class, "signature.json"), text.clone().into_bytes())),
        );
    }
    if manifest.tables.iter().any(|table| table.has_file) {
        let limit = admin.call(ListTables {}).await?.max_size;
        // JSON Lines repeat the names of the columns, so together they get only the room of one file.
        let mut room = limit;
        for index in 0..manifest.tables.len() {
            let table = &mut manifest.tables[index];
            if table.has_file {
                arguments::table(&table.name).map_err(|reason| anyhow!(reason))?;
                let bytes = table_files::download(admin, table, limit, &mut room).await?;
                files.push((table_path(manifest, &manifest.tables[index]), bytes));
            }
        }
    }
    files.push((FILE_NAME.to_owned(), to_toml(manifest).into_bytes()));
    for (path, bytes) in files.into_iter().map(|(name, bytes)| (directory.join(name), bytes)) {
        let written =
            fs::create_dir_all(path.parent().unwrap_or(directory)).and_then(|()| fs::write(&path, bytes));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(file)
}

fn artifact_path(manifest: &Manifest, class: &str, extension: &str) -> String {
    format!("{ARTIFACTS}/{}.{extension}", stem(class, manifest.extensions.iter().map(|it| &*it.class)))
}

fn table_path(manifest: &Manifest, table: &ManifestTable) -> String {
    let extension = if table.format.is_some() { "weir.gz" } else { "jsonl" };
    format!("tables/{}.{extension}", stem(&table.name, manifest.tables.iter().map(|it| &*it.name)))
}

/// Returns a file's name without its extension. It differs from those of `all` names also where letter case is ignored.
fn stem<'a>(name: &str, mut all: impl Iterator<Item = &'a str>) -> String {
    if name.len() <= MAX_STEM_BYTES && !all.any(|other| other != name && other.eq_ignore_ascii_case(name)) {
        return name.to_owned();
    }
    format!(
        "{}+{:.16}",
        &name[..name.floor_char_boundary(MAX_STEM_BYTES)],
        weir_registry::digest_of(name.as_bytes())
    )
}

fn to_toml(manifest: &Manifest) -> String {
    let table = |header: &str, pairs: Vec<Option<String>>| {
        pairs.into_iter().flatten().fold(format!("{header}\n"), |all, pair| all + &pair + "\n")
    };
    let mut tables = vec!["# Managed with `weir diff` and `weir apply`.\n".to_owned()];
    tables.extend(manifest.bindings.is_empty().then(|| "bindings = []\n".to_owned()));
    for ManifestExtension { class, sha256, signature, config: value, .. } in &manifest.extensions {
        let path = |key, extension| text(key, &artifact_path(manifest, class, extension));
        let files = [
            sha256.as_ref().map(|_| path("artifact", "wasm")),
            signature.as_ref().map(|_| path("signature", "signature.json")),
        ];
        tables.push(table(
            "[[extensions]]",
            [&[Some(text("class", class))], &files[..], &[value.as_ref().map(config)]].concat(),
        ));
    }
    for item @ ManifestTable { name, key, format, max_age, has_file, .. } in &manifest.tables {
        let pairs = vec![
            Some(text("name", name)),
            has_file.then(|| text("file", &table_path(manifest, item))),
            format.as_ref().map(|format| text("format", format)),
            key.as_ref().map(|key| text("key", key)),
            max_age.map(|seconds| text("max-age", &arguments::format_max_age(seconds))),
        ];
        tables.push(table("[[tables]]", pairs));
    }
    for binding @ Binding { all_consumers, required, .. } in &manifest.bindings {
        let optional = |key, value: &Option<String>| value.as_ref().map(|value| text(key, value));
        let list = |key: &str, items: &[String]| {
            (!items.is_empty()).then(|| format!("{key} = {}", Value::from(items.to_vec())))
        };
        let filters =
            binding.filters.iter().map(|it| format!("    {},\n", filter(it))).collect::<Vec<_>>().concat();
        tables.push(table(
            "[[bindings]]",
            vec![
                optional("required", required),
                optional("topic", &binding.topic),
                optional("pattern", &binding.pattern),
                optional("group", &binding.group),
                optional("subscription", &binding.subscription),
                list("except-roles", &binding.except_roles),
                list("copies-in", &binding.copies_in),
                list("no-copies-in", &binding.no_copies_in),
                Some(format!("filters = [\n{filters}]")),
                optional("sees", &binding.sees),
                optional("on-failure", &binding.on_failure),
                all_consumers.then(|| "all-consumers = true".to_owned()),
            ],
        ));
    }
    tables.extend(
        manifest.lister.iter().map(|it| {
            table("[lister]", vec![Some(text("class", &it.class)), it.config.as_ref().map(config)])
        }),
    );
    tables.join("\n")
}

fn text(key: &str, value: &str) -> String {
    format!("{key} = {}", Value::from(value))
}

fn filter(filter: &Filter) -> String {
    match filter {
        Filter::Configured { class, config: Some(value) } => {
            format!("{{ {}, {} }}", text("class", class), config(value))
        }
        _ => Value::from(filter.class()).to_string(),
    }
}

/// TOML has no null and no unsigned 64-bit integers, so a configuration with those stays JSON.
fn config(json: &Json) -> String {
    let reads_back = |pair: &String| {
        // The parser limits nesting, and a filter's configuration is the deepest.
        let nested = format!(
            "[[bindings]]
filters = [{{ {pair} }}]"
        )
        .parse::<toml::Table>();
        nested.is_ok_and(|table| to_json(&table["bindings"][0]["filters"][0]["config"]).as_ref() == Ok(json))
    };
    let pair = Value::try_from(json).ok().map(|value| format!("config = {value}"));
    pair.filter(reads_back).unwrap_or_else(|| text("config-json", &json.to_string()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;
    use weir_filter::{Binding, BindingEntry, BindingRequest, Origin};

    use super::super::read::tests::parse;
    use super::*;

    #[test]
    fn every_field_of_a_binding_survives_a_request_an_export_and_the_configuration_file() {
        let mut keys = BTreeSet::new();
        for mut sent in [
            json!({ "topic": "persistent://a/b/t", "subscription": "s", "sees": "output" }),
            json!({ "pattern": "a/.*", "required": "pii", "except-roles": ["billing"] }),
            json!({ "pattern": "a/.*", "required": "pii", "copies-in": [r"b/c/d\.e"], "no-copies-in": ["b/.*"] }),
            json!({ "group": "T@G", "all-consumers": true }),
        ] {
            sent["filters"] = json!([{ "class": "a.B", "config": { "n": 1 } }]);
            sent["on-failure"] = json!("pause");
            keys.extend(sent.as_object().unwrap().keys().cloned());
            let mut listed = sent.clone();
            listed["origin"] = json!("file");
            listed["revision"] = json!("0123456789abcdef");
            let stored = serde_json::from_value::<BindingRequest>(listed).unwrap().into_binding().unwrap();
            assert_eq!(stored.origin, Origin::Rest);

            let text = to_toml(&serde_json::from_value(json!({ "bindings": [stored] })).unwrap());
            assert_eq!(json!(parse(&text).unwrap().bindings), json!([sent]), "{text}");
            let entry: BindingEntry =
                text.parse::<toml::Table>().unwrap()["bindings"][0].clone().try_into().unwrap();
            assert_eq!(json!(entry), sent);
            assert_eq!(entry.into_binding(), Ok(Binding { origin: Origin::File, ..stored }));
        }
        assert_eq!(keys, BTreeSet::from_iter(BindingEntry::keys()), "add each field to a case");
    }

    #[test]
    fn any_configuration_reads_back_after_conversion_to_crlf() {
        let nested = (60..=120).map(|depth| (0..depth).fold(json!(1), |inner, _| json!([inner])));
        for config in nested.chain([
            json!({ "expression": "a == \"x\" &&\n b == 'y' \\ \'\'\' \"\"\"\r\n\u{0}\u{feff}" }),
            json!({ "a": null, "b": [1, null] }),
            json!({ "big": u64::MAX, "min": i64::MIN }),
            json!({ "a.b": { "": [1.0, 1, 1e300, "2026-01-01", {}, []] }, "line\nbreak": true }),
            json!({ "$__toml_private_datetime": "2026-01-01" }),
            json!([{ "a": 1 }]),
            json!("text"),
        ]) {
            let manifest: Manifest = serde_json::from_value(json!({
                "extensions": [{ "class": "a.B", "config": config }],
                "bindings": [{ "pattern": "a/\\d+", "subscription": "s\n'", "filters": ["a.B", { "class": "c", "config": config }] }],
                "lister": { "class": "l", "config": config },
            }))
            .unwrap();
            let text = to_toml(&manifest).replace('\n', "\r\n");
            assert_eq!(parse(&weir_text::decode(text.as_bytes()).unwrap()), Ok(manifest), "{text}");
        }
    }
}
