//! The required bindings that would run before a filter which is tried on a topic.

use weir_client::Admin;
use weir_client::admin::model::Filter;
use weir_client::admin::routes::ListBindings;
use weir_filter::pattern_covers;
use weir_types::TopicName;

use crate::output;

/// Says which required bindings may change a message before a bound filter gets it.
pub(super) async fn note_earlier_steps(admin: &Admin, topic: &str) -> anyhow::Result<()> {
    let topic = TopicName::new(topic)?.base();
    let bindings = admin.call(ListBindings {}).await.unwrap_or_else(|error| {
        output::note(&format!("cannot tell whether a required binding comes first: {error}"));
        Vec::new()
    });
    for binding in bindings {
        let Some(name) = binding.required else { continue };
        let covers = binding.topic.as_deref() == Some(topic.as_str())
            || binding.pattern.is_some_and(|pattern| pattern_covers(&pattern, &topic));
        let classes = binding.filters.iter().map(Filter::class);
        let may_transform =
            Vec::from_iter(classes.filter(|class| *class == "weir.Redact" || !class.starts_with("weir.")));
        if covers && !may_transform.is_empty() {
            output::note(&format!(
                "the required binding {name} comes first on this topic, so a bound filter sees the output of {}, \
                 in which values may be hashed, masked or removed; `weir filter bind --dry-run` evaluates the whole chain",
                may_transform.join(" or ")
            ));
        }
    }
    Ok(())
}
