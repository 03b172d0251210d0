//! Sample lister that shows each client the topics that a catalogue assigns to its team. The catalogue is a lookup
//! table with the columns `topic` and `team`:
//!
//! ```sh
//! weir table put catalogue topics.csv --key topic
//! ```
//!
//! A client's team is its authenticated role. With `property = "team"`, it is that property instead, which clients
//! choose themselves. With `namespaces = ["acme/shop"]`, the catalogue applies only there, and all topics of other
//! namespaces are listed.

use weir_plugin_api::{Config, Error, Request, Set, Table, TopicLister, Topics, export};

/// Lists the topics that a table assigns to the client's team.
#[derive(Config)]
struct Settings {
    /// The name of the table, which has the columns `topic` and `team`.
    #[config(default = "catalogue")]
    table: String,
    /// The name of the client's property that has its team. Without it, the team is the client's role.
    property: Option<String>,
    /// The namespaces to which the catalogue applies, as tenant/namespace. The others show all their topics. Without
    /// any, it applies everywhere.
    #[config(default)]
    namespaces: Vec<String>,
}

struct CatalogueLister {
    catalogue: Table,
    property: Option<String>,
    namespaces: Vec<String>,
}

impl TopicLister for CatalogueLister {
    type Config = Settings;
    const CLASS: &'static str = "demo.CatalogueLister";

    fn new(Settings { table, property, namespaces }: Settings) -> Result<Self, Error> {
        // A name that no request can have would show every team all topics.
        let is_part = |part: &str| !part.is_empty() && !part.contains(['/', '*', ' ']);
        let is_name =
            |name: &&String| name.split_once('/').is_some_and(|(one, other)| is_part(one) && is_part(other));
        if let Some(name) = namespaces.iter().find(|name| !is_name(name)) {
            return Err(Error::new(format_args!("{name:?} is not a namespace; expected tenant/namespace")));
        }
        Ok(Self { catalogue: Table::declare(&table, &["topic", "team"])?, property, namespaces })
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        if !self.namespaces.is_empty() && !self.namespaces.contains(&request.namespace) {
            return Ok(topics.all());
        }
        let team = self.property.as_ref().map_or(request.role.as_ref(), |name| request.properties.get(name));
        match team {
            Some(team) => topics.in_table(&self.catalogue, "team", team, "topic"),
            None => topics.named::<&str>(&[]),
        }
    }
}

export!(lister CatalogueLister);
