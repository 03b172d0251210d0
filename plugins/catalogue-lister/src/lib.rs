//! Sample lister that shows each client the topics that a catalogue assigns to its team. The catalogue is a lookup
//! table with the columns `topic` and `team`:
//!
//! ```sh
//! weir table put catalogue topics.csv --key topic
//! ```
//!
//! A client's team is its authenticated role. With `property = "team"`, it is that property instead, which clients
//! choose themselves.

use weir_plugin_api::{Config, Error, Request, Set, Table, TopicLister, Topics, export};

/// Lists the topics that a table assigns to the client's team.
#[derive(Config)]
struct Settings {
    /// The name of the table, which has the columns `topic` and `team`.
    #[config(default = "catalogue")]
    table: String,
    /// The name of the client's property that has its team. Without it, the team is the client's role.
    property: Option<String>,
}

struct CatalogueLister {
    catalogue: Table,
    property: Option<String>,
}

impl TopicLister for CatalogueLister {
    type Config = Settings;
    const CLASS: &'static str = "demo.CatalogueLister";

    fn new(Settings { table, property }: Settings) -> Result<Self, Error> {
        Ok(Self { catalogue: Table::declare(&table, &["topic", "team"])?, property })
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let team = self.property.as_ref().map_or(request.role.as_ref(), |name| request.properties.get(name));
        match team {
            Some(team) => topics.in_table(&self.catalogue, "team", team, "topic"),
            None => topics.named::<&str>(&[]),
        }
    }
}

export!(lister CatalogueLister);
