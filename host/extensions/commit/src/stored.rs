//! The records of the bindings and the lister that operators choose at run time. The serde names are the stored format.
//!
//! With shared state, that state decides, and the records matter only when the instance first joins it.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_filter::control::Control;
use weir_filter::{Binding, BindingId, Target};
use weir_types::ClassName;

use crate::{CommitId, Proposal};

const BINDINGS: &str = "bindings";
const LISTING: &str = "listing";
const LISTER: &str = "lister";
const COMMITS: &str = "commits";
const RECENT: &str = "recent";
const FILE: &str = "file";
const EXEMPTIONS: &str = "exemptions";

/// Durable tables of JSON values. All methods block.
pub trait Storage: Send + Sync {
    /// Returns the values of a table whose keys start with `prefix`.
    fn scan(&self, table: &str, prefix: &str) -> io::Result<Vec<Value>>;

    /// Writes all rows or none.
    fn write(&self, rows: &[Row]) -> io::Result<()>;
}

/// A change of one record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The table.
    pub table: String,
    /// The key within it.
    pub key: String,
    /// `None` deletes the record.
    pub value: Option<Value>,
}

/// A lister that was chosen at run time, in place of `listing.class`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChosenLister {
    /// The class.
    pub class: ClassName,
    /// The configuration, if it overrides that of the class.
    pub config: Option<Value>,
}

/// What operators have chosen at run time.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// The bindings of the REST API.
    pub bindings: Vec<Binding>,
    /// `None` is the configured one.
    pub lister: Option<ChosenLister>,
    /// The pauses and recoveries.
    pub controls: Vec<Control>,
}

/// A record in the table of bindings. An older release cannot read a required binding, one that sees the original or a
/// control, and so does not start without enforcing it.
#[derive(Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "kebab-case")]
enum Stored<B> {
    Required { required_binding: B },
    Original { original_binding: B },
    Control { control: Control },
    Ordinary(B),
}

pub(crate) fn choices(storage: &dyn Storage) -> io::Result<Choices> {
    let mut choices = Choices { lister: read(storage, LISTING, LISTER)?.pop(), ..Choices::default() };
    for stored in read(storage, BINDINGS, "")? {
        match stored {
            Stored::Required { required_binding: it }
            | Stored::Original { original_binding: it }
            | Stored::Ordinary(it) => choices.bindings.push(it),
            Stored::Control { control } => choices.controls.push(control),
        }
    }
    Ok(choices)
}

/// Returns the ids of the last commits, newest first.
pub(crate) fn recent_commits(storage: &dyn Storage) -> io::Result<Vec<CommitId>> {
    Ok(read(storage, COMMITS, RECENT)?.pop().unwrap_or_default())
}

/// Returns the digest of the configuration file's bindings and class configurations, as the host last had them.
pub(crate) fn file_digest(storage: &dyn Storage) -> io::Result<Option<String>> {
    Ok(read(storage, COMMITS, FILE)?.pop())
}

/// Returns whether a required binding has ever exempted a role.
pub(crate) fn had_exemptions(storage: &dyn Storage) -> io::Result<bool> {
    Ok(read(storage, COMMITS, EXEMPTIONS)?.contains(&true))
}

pub(crate) fn exemptions_row() -> Row {
    row(COMMITS, EXEMPTIONS, Some(true))
}

pub(crate) fn file_digest_row(digest: &str) -> Row {
    row(COMMITS, FILE, Some(digest))
}

pub(crate) fn recent_commits_row(ids: &[CommitId]) -> Row {
    row(COMMITS, RECENT, Some(ids))
}

/// With shared state, controls have no local copy, because another instance would end them without deleting it.
pub(crate) fn rows(proposal: &Proposal, is_shared: bool) -> Vec<Row> {
    let controls = proposal.control_changes().iter().map(|control| {
        let stored =
            (!is_shared && !control.is_empty()).then(|| Stored::<()>::Control { control: control.clone() });
        row(BINDINGS, &json!(["control", control.subscriber]).to_string(), stored)
    });
    let bindings = proposal.binding_changes().iter().map(|change| {
        let stored = change.binding.as_ref().map(|binding| match binding.required {
            _ if binding.sees_original() => Stored::Original { original_binding: binding },
            Some(_) => Stored::Required { required_binding: binding },
            None => Stored::Ordinary(binding),
        });
        row(BINDINGS, &key(&change.id), stored)
    });
    bindings
        .chain(controls)
        .chain(proposal.changes_lister().then(|| row(LISTING, LISTER, proposal.lister.as_ref())))
        .chain(
            proposal
                .bindings_before()
                .iter()
                .flatten()
                .any(|it| !it.except_roles.is_empty())
                .then(exemptions_row),
        )
        .collect()
}

fn row(table: &str, key: &str, value: Option<impl Serialize>) -> Row {
    Row { table: table.to_owned(), key: key.to_owned(), value: value.map(|value| json!(value)) }
}

fn read<T: DeserializeOwned>(storage: &dyn Storage, table: &str, prefix: &str) -> io::Result<Vec<T>> {
    let parsed: Result<_, _> = storage.scan(table, prefix)?.into_iter().map(serde_json::from_value).collect();
    parsed.map_err(|error| io::Error::other(format!("a record in the table {table} is invalid: {error}")))
}

/// Returns the key under which a binding and its history are stored.
pub fn key(id: &BindingId) -> String {
    let (target, subscription) = match id {
        BindingId::Ordinary(target, subscription) => (target, subscription),
        BindingId::Required(name) => return json!(["required", name]).to_string(),
    };
    let (kind, text) = match target {
        Target::Topic(topic) => ("topic", topic.as_str()),
        Target::Pattern(pattern) => ("pattern", pattern.as_str()),
        Target::Group(group) => ("group", group.as_str()),
    };
    json!([kind, text, subscription]).to_string()
}
