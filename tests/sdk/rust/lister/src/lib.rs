//! The conformance lister. `tests/sdk/README.md` specifies it.

use weir_plugin_api::{Config, Error, Mode, Request, Set, Table, TopicLister, Topics, export};

#[derive(Config)]
struct Settings {
    #[config(default = "team")]
    key: String,
}

struct Lister {
    key: String,
    catalogue: Option<Table>,
}

fn render(request: &Request) -> String {
    let mode = match request.mode {
        Mode::Persistent => "PERSISTENT",
        Mode::NonPersistent => "NON_PERSISTENT",
        Mode::All => "ALL",
    };
    format!("{} {mode} {}", request.namespace, request.role.as_deref().unwrap_or("missing"))
}

impl TopicLister for Lister {
    type Config = Settings;
    const CLASS: &'static str = "conformance.Lister";

    fn new(Settings { key }: Settings) -> Result<Self, Error> {
        let catalogue =
            (key == "table").then(|| Table::declare("catalogue", &["team", "topic"])).transpose()?;
        Ok(Self { key, catalogue })
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let property = |name: &str| request.properties.get(name).map_or("", String::as_str);
        let chosen = topics.with_property(&self.key, property("arg"));
        let gold = topics.with_property("tier", "gold");
        if let Some(catalogue) = &self.catalogue {
            return topics.in_table(catalogue, "team", property("arg"), "topic");
        }
        match property("do") {
            "all" => Ok(topics.all()),
            "property" => Ok(chosen),
            "union" => chosen.union(&gold),
            "intersect" => chosen.intersect(&gold),
            "difference" => chosen.difference(&gold),
            "matching" => topics.matching(property("arg")),
            "page" => topics.named(&topics.all().names(1, 2)),
            "request" => Ok(topics.with_property("request", &render(request))),
            _ => Err(Error::new("thrown on purpose")),
        }
    }
}

export!(lister Lister);
