//! The checks of a CEL expression that is newly entered. A stored one is exempt, and keeps its meaning.

use serde_json::Value;
use weir_cel::CelFilter;
use weir_schema::decode::Format;
use weir_types::{ClassName, TopicName};

use crate::builtins::CEL;

const CONVERTS_TIMESTAMP: &str = "int(timestamp) gives milliseconds in weir, and seconds in standard CEL; compare the \
    times directly, or write (TIME - timestamp(0)).getSeconds() for seconds, or TIME * 1 for milliseconds";

/// A valid expression that may not mean what it says. Each check fails with the cause and the remedy.
pub struct NewExpression(CelFilter);

impl NewExpression {
    /// Returns `None` for another class, for an invalid expression, and for one that passes every check. Blocks briefly.
    pub fn of(class: &ClassName, config: Option<&Value>) -> Option<Self> {
        let text = config.filter(|_| class.as_str() == CEL)?["expression"].as_str();
        let text = text.filter(|text| text.contains("int") || text.contains("topic"))?;
        CelFilter::new(text, |_| {}).ok().map(Self)
    }

    /// Checks the configuration of a class, which can serve any topic.
    pub fn check_class_config(class: &ClassName, config: Option<&Value>) -> Result<(), String> {
        Self::of(class, config).map_or(Ok(()), |new| new.check_for_pulsar())
    }

    /// Checks what is wrong on any topic.
    pub fn check(&self) -> Result<(), String> {
        if self.0.converts_timestamp() { Err(CONVERTS_TIMESTAMP.to_owned()) } else { Ok(()) }
    }

    /// Checks what is wrong on any Pulsar topic.
    pub fn check_for_pulsar(&self) -> Result<(), String> {
        self.check()?;
        let short = self.0.exact_topics().iter().find(|name| !name.is_empty() && !name.contains("://"));
        short.map_or(Ok(()), |name| Err(never_equal(name)))
    }

    /// Returns the topics for which [`check_partitioned`](Self::check_partitioned) fails.
    pub fn unpartitioned_topics(&self) -> Vec<TopicName> {
        let names = self.0.exact_topics().iter().filter_map(|name| TopicName::new(name).ok());
        names.filter(|topic| topic.partition().is_none()).collect()
    }

    /// Checks the expression for a topic that has partitions.
    pub fn check_partitioned(&self, base: &TopicName) -> Result<(), String> {
        if self.unpartitioned_topics().contains(base) { Err(never_equal(base.as_str())) } else { Ok(()) }
    }

    /// Returns whether [`check_format`](Self::check_format) can fail.
    pub fn depends_on_schema(&self) -> bool {
        self.0.converts_unknown()
    }

    /// Checks the expression for the schema of a topic.
    pub fn check_format(&self, format: &Format) -> Result<(), String> {
        if self.0.converts_timestamp_of(format) { Err(CONVERTS_TIMESTAMP.to_owned()) } else { Ok(()) }
    }
}

/// Returns a condition that holds for a topic with this full or short name, and for its partitions.
fn topic_test(name: &str) -> String {
    format!("topic.matches(r\"(^|/){}(-partition-[0-9]+)?$\")", regex::escape(name).replace(r"\-", "-"))
}

fn never_equal(name: &str) -> String {
    format!(
        "topic is never equal to {name:?} here, because !=, ! and the condition of ? : compare its full name with the \
         partition; test it with {}",
        topic_test(name)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn new(expression: &str) -> NewExpression {
        NewExpression::of(&ClassName::new(CEL).unwrap(), Some(&json!({ "expression": expression }))).unwrap()
    }

    #[test]
    fn comparison_that_no_pulsar_topic_can_satisfy_is_refused() {
        for (expression, is_refused) in [
            ("topic != 'orders'", true),
            ("true && 'a/b/orders' != topic", true),
            ("!(topic in ['persistent://a/b/x', 'orders'])", true),
            ("topic == 'orders' ? payload.a : true", true),
            ("topic == 'orders' || topic in ['refunds']", false),
            ("topic != 'persistent://a/b/orders' && topic != ''", false),
            ("['x'].all(topic, topic != 'orders')", false),
            ("properties.topic != 'orders'", false),
            (r#"!topic.matches(r"(^|/)orders(-partition-[0-9]+)?$")"#, false),
        ] {
            assert_eq!(new(expression).check_for_pulsar().is_err(), is_refused, "{expression}");
            assert_eq!(new(expression).check(), Ok(()), "{expression}");
        }
        let remedy = new("topic != 'a.b-c'").check_for_pulsar().unwrap_err();
        assert!(remedy.ends_with(r#"topic.matches(r"(^|/)a\.b-c(-partition-[0-9]+)?$")"#), "{remedy}");
    }

    #[test]
    fn full_name_is_refused_only_without_the_partition_that_its_topic_has() {
        let base = TopicName::new("a/b/orders").unwrap();
        for (expression, is_refused) in [
            ("topic != 'persistent://a/b/orders'", true),
            ("topic != 'persistent://a/b/orders-partition-0'", false),
            ("topic != 'persistent://a/b/refunds'", false),
            ("topic == 'persistent://a/b/orders'", false),
        ] {
            assert_eq!(new(expression).check_partitioned(&base).is_err(), is_refused, "{expression}");
        }
    }
}
