//! The check of a consumer filter that a client or an admin request brings.

use weir_filter::consumer_filter::{Refusal, check_new_expression, text_in};
use weir_schema::decode::FormatSpec;
use weir_types::{Domain, TopicName};

use crate::Gateway;
use crate::delivery::properties::find_properties;

/// Who brings a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterBringer {
    /// An admin request.
    Admin,
    /// A consumer with a durable subscription.
    Consumer,
    /// A reader, whose subscription ends with its connection.
    Reader,
}

impl Gateway {
    /// Checks the expression of a filter, unless the subscription stores it already.
    ///
    /// # Errors
    /// Fails as [`check_new_expression`], but not while the stored filter is unknown.
    pub async fn check_new_filter(
        &self,
        topic: &TopicName,
        subscription: &str,
        text: &str,
        bringer: FilterBringer,
    ) -> Result<(), Refusal> {
        let check = async |schema: Box<dyn FnOnce() -> Option<FormatSpec> + Send>| {
            let text = text.to_owned();
            tokio::task::spawn_blocking(move || check_new_expression(&text, schema)).await.unwrap_or(Ok(()))
        };
        // Most filters need neither the subscription nor the schema.
        if check(Box::new(|| Some(FormatSpec::default()))).await.is_ok() {
            return Ok(());
        }
        let Ok(stored) = find_properties(self, topic, subscription).await else { return Ok(()) };
        if stored.as_ref().and_then(text_in) == Some(text) {
            return Ok(());
        }
        let is_new = match bringer {
            FilterBringer::Admin => true,
            FilterBringer::Consumer => stored.is_none() && topic.domain() == Domain::Persistent,
            FilterBringer::Reader => false,
        };
        let (schemas, topic) = (self.schema_source(), topic.clone());
        check(Box::new(move || is_new.then(|| schemas.latest(&topic).ok()).flatten())).await
    }
}
