//! Shows each team its own topics and the shared ones.

use weir_plugin_api::{Error, Request, Set, TopicLister, Topics, export};

struct Lister;

impl TopicLister for Lister {
    type Config = ();
    const CLASS: &'static str = "{{class}}";

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let shared = topics.with_property("team", "all");
        match request.properties.get("team") {
            Some(team) => shared.union(&topics.with_property("team", team)),
            None => Ok(shared),
        }
    }
}

export!(lister Lister);

#[cfg(test)]
mod tests;
