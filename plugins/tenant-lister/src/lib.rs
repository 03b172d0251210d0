//! Sample lister that shows each client only its own tenant's topics. A topic is visible if, for every rule,
//! its property has the same value as the client's.
//!
//! With the rule `{ property = "team" }`, a client that connects with `team=red` sees the topics with the
//! property `team=red`. A client without a `team` property sees no topics if the rule is `required`;
//! otherwise the rule is skipped.
//!
//! Clients choose their own properties. With `role_property = "owner"`, a client sees only the topics whose
//! property `owner` is its authenticated role, which it cannot choose.

use weir_plugin_api::{Config, Error, Request, Set, TopicLister, Topics, export};

/// Limits each client to the topics whose properties match its own.
#[derive(Config)]
struct TenantLister {
    /// The rules. A topic is visible only if it satisfies all of them.
    #[config(default)]
    rules: Vec<Rule>,
    /// The name of a topic property that must equal the client's authenticated role. If it is set, a client
    /// without a role sees no topics.
    role_property: Option<String>,
}

/// A property that must have the same value on the client and the topic.
#[derive(Config)]
struct Rule {
    /// The name of the client's property.
    property: String,
    /// The name of the topic's property, if it differs from the client's.
    topic_property: Option<String>,
    /// If true, a client without the property sees no topics. If false, the rule is skipped for such a
    /// client.
    #[config(default = true)]
    required: bool,
}

impl TopicLister for TenantLister {
    type Config = Self;
    const CLASS: &'static str = "demo.TenantLister";

    fn new(config: Self) -> Result<Self, Error> {
        Ok(config)
    }

    fn answer<'t>(&mut self, request: &Request, topics: &Topics<'t>) -> Result<Set<'t>, Error> {
        let mut visible = match (&self.role_property, &request.role) {
            (None, _) => topics.all(),
            (Some(property), Some(role)) => topics.with_property(property, role),
            (Some(_), None) => return topics.named::<&str>(&[]),
        };
        for rule in &self.rules {
            let topic_property = rule.topic_property.as_ref().unwrap_or(&rule.property);
            match request.properties.get(&rule.property) {
                Some(value) => visible = visible.intersect(&topics.with_property(topic_property, value))?,
                None if rule.required => return topics.named::<&str>(&[]),
                None => {}
            }
        }
        Ok(visible)
    }
}

export!(lister TenantLister);
