//! The listings that clients probably ask for, where none has done so lately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use weir_listing::{Client, Query};
use weir_registry::ConfiguredExtension;
use weir_types::{ListRequest, Mode, NamespaceName, TopicName};

use super::{Sample, Side};
use crate::context::Instance;

const MAX_LISTINGS: usize = 100;
const MAX_NAMESPACES: usize = 20;

/// The number of rows that are read of each table.
const MAX_ROWS: usize = 20_000;

/// The values of a column, each with the namespace of a topic in its row.
type Audiences = BTreeSet<(String, Option<NamespaceName>)>;

/// Returns a listing for each value in the listers' tables and each rule, and one without a role or properties.
pub(super) async fn sample(
    instance: &Instance,
    sides: &[Side; 2],
    listers: &[Option<Arc<ConfiguredExtension>>; 2],
) -> Sample {
    // If the cluster does not answer, nor will it list the topics, which is reported.
    let mut namespaces = instance.cluster.namespaces(None).await.unwrap_or_default();
    namespaces.truncate(MAX_NAMESPACES);
    let listers = Vec::from_iter(listers.iter().flatten().cloned());
    let configured = configured_names(&listers);
    let columns = instance.blocking(move |_| columns(&listers)).await.unwrap_or_default();

    let mut sample = Sample::new();
    let mut add = |client: Client, properties: BTreeMap<String, String>, own: Option<&NamespaceName>| {
        for namespace in own.map_or(&namespaces[..], std::slice::from_ref) {
            let (namespace, properties) = (namespace.clone(), properties.clone());
            let request = ListRequest { namespace, mode: Mode::Persistent, properties, role: None };
            sample.push((client.clone(), Query { request, pattern: None, hash: None }));
        }
    };
    add(Client::default(), BTreeMap::new(), None);
    for rule in instance.listing.rules().iter() {
        let (role, version) =
            (rule.role.as_deref().map(Into::into), rule.client_version.clone().unwrap_or_default());
        add(Client { role, version, ..Client::default() }, BTreeMap::new(), rule.namespace.as_ref());
    }
    // A lister takes the value from the role, or from a property that its configuration or the column names. The default
    // lister would take the last guess for a condition.
    let guesses_column = sides.iter().all(|side| !side.choice.is_builtin());
    for (column, audiences) in &columns {
        let keys = Vec::from_iter(configured.iter().chain(guesses_column.then_some(column)));
        for (value, namespace) in audiences.iter().take(MAX_LISTINGS) {
            let client = Client { role: Some(value.as_str().into()), ..Client::default() };
            add(client, keys.iter().map(|key| ((*key).clone(), value.clone())).collect(), namespace.as_ref());
        }
    }
    sample.truncate(MAX_LISTINGS);
    sample
}

/// Returns the texts in the listers' configurations that may name a property.
fn configured_names(listers: &[Arc<ConfiguredExtension>]) -> BTreeSet<String> {
    let of_lister = |lister: &Arc<ConfiguredExtension>| {
        let config: BTreeMap<String, Value> = serde_json::from_str(lister.config()).unwrap_or_default();
        let texts = config.into_iter().filter(|(key, _)| key.contains("property"));
        texts.filter_map(|(_, value)| value.as_str().map(str::to_owned))
    };
    listers.iter().flat_map(of_lister).collect()
}

/// Returns the declared columns that hold no topics. The one with the fewest values comes first. Blocks.
fn columns(listers: &[Arc<ConfiguredExtension>]) -> Vec<(String, Audiences)> {
    let mut columns = BTreeMap::<String, Audiences>::new();
    for lister in listers {
        for (name, table) in lister.table_versions() {
            let is_declared = |column: &str| lister.tables().get(name).is_some_and(|it| it.contains(column));
            for row in table.rows().take(MAX_ROWS) {
                let texts = row.cells().filter_map(|(column, cell)| Some((column, cell.text()?)));
                let (topics, values): (Vec<_>, Vec<_>) = texts.partition(|(_, text)| text.contains('/'));
                let namespace =
                    topics.iter().find_map(|(_, text)| Some(TopicName::new(text).ok()?.namespace()));
                for (column, value) in
                    values.into_iter().filter(|(column, it)| is_declared(column) && !it.is_empty())
                {
                    columns
                        .entry(column.to_owned())
                        .or_default()
                        .insert((value.to_owned(), namespace.clone()));
                }
            }
        }
    }
    let mut columns = Vec::from_iter(columns);
    columns.sort_by_key(|(_, audiences)| audiences.len());
    columns
}
