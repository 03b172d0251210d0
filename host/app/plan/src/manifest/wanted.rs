//! A manifest, with the artifacts and tables that follow it. Unknown fields are errors, because pruning would remove what a
//! misspelled one lists.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use weir_commit::ChosenLister;
use weir_filter::{Binding, BindingRequest};
use weir_registry::Upload;
use weir_types::ClassName;

use super::options::Options;
use super::problems::Problems;
use super::table_item::{TableItem, WantedTable};
use crate::context::Requester;
use crate::error::{PlanError, PlanResult};

/// The items of a manifest, in its order.
#[derive(Clone)]
pub struct Wanted {
    pub(super) classes: Vec<WantedClass>,
    pub(super) tables: Vec<WantedTable>,
    pub(super) bindings: Vec<Binding>,
    pub(super) lister: Option<ChosenLister>,
}

#[derive(Clone)]
pub(super) struct WantedClass {
    pub(super) class: ClassName,
    pub(super) sha256: Option<String>,
    pub(super) upload: Option<Upload>,
    pub(super) config: Option<Value>,
}

/// The JSON of a manifest.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Document {
    extensions: Vec<Value>,
    tables: Vec<Value>,
    bindings: Vec<Value>,
    lister: Option<Value>,
    /// Ignored, so that an export can be sent back.
    #[serde(rename = "left-out")]
    _left_out: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtensionItem {
    class: ClassName,
    sha256: Option<String>,
    size: Option<usize>,
    signature: Option<String>,
    config: Option<Value>,
}

impl Wanted {
    /// Returns the classes.
    pub fn class_names(&self) -> Vec<ClassName> {
        self.classes.iter().map(|wanted| wanted.class.clone()).collect()
    }

    /// Returns the tables that have a file.
    pub fn tables_with_rows(&self) -> Vec<weir_table::TableName> {
        self.tables.iter().filter(|table| table.rows.is_some()).map(|table| table.name.clone()).collect()
    }
}

impl Document {
    /// Reads the items, and takes their files from `files`. `room` is the memory for the rows of all tables. Blocks.
    pub fn read(
        self,
        mut files: Bytes,
        mut room: u64,
        requester: &Requester,
        options: &Options,
    ) -> PlanResult<Wanted> {
        let mut problems = Problems::default();
        let classes = read_list("extensions", self.extensions, &mut problems, |item| {
            wanted_class(item, &mut files, requester, options)
        });
        let tables = read_list("tables", self.tables, &mut problems, |item: TableItem| {
            item.read(&mut files, &mut room, requester, options)
        });
        let bindings = read_list("bindings", self.bindings, &mut problems, |item: BindingRequest| {
            item.into_binding().map_err(|error| error.to_string())
        });
        let lister = self.lister.map(parse).transpose();
        if let Err(reason) = &lister {
            problems.add("lister", reason);
        }
        problems.check()?;
        if !files.is_empty() {
            return Err(PlanError::malformed(format!(
                "the body has {} bytes after the last artifact",
                files.len()
            )));
        }
        Ok(Wanted { classes, tables, bindings, lister: lister.unwrap_or_default() })
    }
}

fn read_list<I: DeserializeOwned, T>(
    name: &str,
    items: Vec<Value>,
    problems: &mut Problems,
    mut read: impl FnMut(I) -> Result<T, String>,
) -> Vec<T> {
    let mut valid = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        match parse(item).and_then(&mut read) {
            Ok(value) => valid.push(value),
            Err(reason) => problems.add(&format!("{name}[{index}]"), reason),
        }
    }
    valid
}

fn parse<T: DeserializeOwned>(item: Value) -> Result<T, String> {
    serde_json::from_value(item).map_err(|error| error.to_string())
}

fn wanted_class(
    item: ExtensionItem,
    artifacts: &mut Bytes,
    requester: &Requester,
    options: &Options,
) -> Result<WantedClass, String> {
    let ExtensionItem { class, sha256, size, signature, config } = item;
    let upload = match size {
        None => None,
        Some(_) if sha256.is_none() => return Err("an artifact needs its sha256".to_owned()),
        Some(size) if size > artifacts.len() => {
            return Err(format!("the body ends before the {size} bytes of its artifact"));
        }
        Some(size) => Some(Upload {
            bytes: artifacts.split_to(size),
            crc32: None,
            sha256: sha256.clone(),
            signature,
            config: None,
            force: options.force,
            from: format!("a manifest from {}", requester.address),
        }),
    };
    Ok(WantedClass { class, sha256, upload, config })
}
