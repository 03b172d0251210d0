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
    let [old_keys, new_keys] =
        listers.each_ref().map(|it| it.as_deref().map(configured_names).unwrap_or_default());
    let listers = Vec::from_iter(listers.iter().flatten().cloned());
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
    // A client that stated its value in every way would not notice that its lister now looks elsewhere.
    let looks_elsewhere = sides[0].choice.class == sides[1].choice.class && old_keys != new_keys;
    for (column, audiences) in &columns {
        let all = old_keys.iter().chain(&new_keys).chain(guesses_column.then_some(column));
        // Each way has the client's properties, and whether it has the role.
        let mut ways = vec![(Vec::from_iter(all.filter(|_| !looks_elsewhere)), true)];
        let own = [&old_keys, &new_keys].into_iter().filter(|keys| looks_elsewhere && !keys.is_empty());
        ways.extend(own.map(|keys| (Vec::from_iter(keys), false)));
        for (value, namespace) in audiences.iter().take(MAX_LISTINGS) {
            for (keys, has_role) in &ways {
                let client = Client { role: has_role.then(|| value.as_str().into()), ..Client::default() };
                add(
                    client,
                    keys.iter().map(|key| ((*key).clone(), value.clone())).collect(),
                    namespace.as_ref(),
                );
            }
        }
    }
    sample.truncate(MAX_LISTINGS);
    sample
}

/// Returns the texts in a lister's configuration that may name a property.
fn configured_names(lister: &ConfiguredExtension) -> BTreeSet<String> {
    let config: BTreeMap<String, Value> = serde_json::from_str(lister.config()).unwrap_or_default();
    let texts = config.into_iter().filter(|(key, _)| key.contains("property"));
    texts.filter_map(|(_, value)| value.as_str().map(str::to_owned)).collect()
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
