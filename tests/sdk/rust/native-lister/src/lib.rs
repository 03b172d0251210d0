//! A lister that crashes in each listing.

use weir_plugin_api::{Error, Request, Set, TopicLister, Topics, export};

struct Crashing;

impl TopicLister for Crashing {
    type Config = ();
    const CLASS: &'static str = "test.Crashing";

    fn new((): ()) -> Result<Self, Error> {
        Ok(Self)
    }

    fn answer<'t>(&mut self, _: &Request, _: &Topics<'t>) -> Result<Set<'t>, Error> {
        std::process::abort()
    }
}

export!(lister Crashing);
