//! The installed classes that consumers have chosen as their filters. Removing one would pause them.

use serde::{Deserialize, Serialize};
use weir_filter::Target;
use weir_model::ErrorCode;
use weir_types::ClassName;

use crate::Admin;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};

/// A class in use. Instances share these among their notices, where readers skip what they do not know.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ChosenClass {
    chosen_class: ClassName,
    /// One of the subscriptions or RocketMQ groups that use it.
    by: String,
}

/// Returns the classes that this instance's consumers use. Blocks.
pub(super) fn of_instance(admin: &Admin) -> Vec<ChosenClass> {
    let describe = |(chosen_class, (target, subscription))| {
        let by = match target {
            Target::Topic(topic) => format!("subscription {subscription} of {topic}"),
            group => group.to_string(),
        };
        ChosenClass { chosen_class, by }
    };
    admin.bindings.chosen_classes().into_iter().map(describe).collect()
}

/// Refuses a change that removes a class that a consumer of any instance uses.
pub(crate) async fn check_removal(access: &Access, is_removed: impl Fn(&ClassName) -> bool) -> ApiResult<()> {
    let admin = access.admin.clone();
    let mut chosen = blocking(&access.admin, move |_| of_instance(&admin)).await?;
    // Without the store, a removal that concerns other instances fails anyway.
    if let Some(state) = &access.admin.shared_state
        && let Ok(notices) = state.notices().await
    {
        chosen
            .extend(notices.iter().flat_map(|(_, it)| it).filter_map(|it| ChosenClass::deserialize(it).ok()));
    }
    let Some(ChosenClass { chosen_class, by }) = chosen.iter().find(|it| is_removed(&it.chosen_class)) else {
        return Ok(());
    };
    let cause = format!(
        "{chosen_class} is in use as the consumers' own filter by {by}, and removing it would pause them; change their filter"
    );
    let error =
        ApiError::conflict(format!("{cause}, or use --force (force=true)")).with_code(ErrorCode::NeedsForce);
    Err(ApiError { cause: Some(cause), ..error })
}
