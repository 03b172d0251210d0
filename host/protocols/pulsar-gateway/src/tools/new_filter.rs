//! The check of a consumer filter that a client or an admin request brings.

use weir_filter::consumer_filter::{Refusal, check_new_expression, text_in};
use weir_types::TopicName;

use crate::Gateway;
use crate::delivery::properties::find_properties;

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
    ) -> Result<(), Refusal> {
        let (name, new) = (topic.clone(), text.to_owned());
        let checked = tokio::task::spawn_blocking(move || check_new_expression(&name, &new)).await;
        let Ok(Err(refusal)) = checked else { return Ok(()) };
        match find_properties(self, topic, subscription).await {
            Ok(stored) if stored.as_ref().and_then(text_in) != Some(text) => Err(refusal),
            _ => Ok(()),
        }
    }
}
