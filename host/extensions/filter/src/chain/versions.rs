//! How a decision names the steps that have made it.

use std::sync::Arc;

use weir_registry::{Unavailable, VersionIdentity};
use weir_types::ClassName;

use super::{CallableFilter, Chain};
use crate::required::RequiredName;

/// Number of characters that are kept of an expression. Decisions outlive their chains, and consumers choose expressions.
const MAX_EXPRESSION_CHARS: usize = 200;

/// A filter of a chain and its version, for reporting what evaluated a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterVersion {
    /// The filter's class.
    pub class: ClassName,
    /// The version that was active, or `None` if none could be called.
    pub identity: Option<Arc<VersionIdentity>>,
    /// Its place and configuration, unless weir itself has added the step.
    pub setting: Option<Arc<StepSetting>>,
}

/// What tells a step from another one of its class.
#[derive(Debug, PartialEq, Eq)]
pub struct StepSetting {
    /// The required binding that it belongs to.
    pub required: Option<RequiredName>,
    /// The [revision](weir_registry::Snapshot::revision) of its class with its configuration.
    pub revision: String,
    /// Its position in the order in which the steps run.
    pub turn: usize,
    /// The start of a built-in filter's expression.
    pub expression: Option<String>,
}

impl Chain {
    pub(super) fn versions_of(
        &self,
        filters: &[Result<CallableFilter, Unavailable>],
        revisions: &[String],
        order: &[u8],
    ) -> Arc<[FilterVersion]> {
        let mut required =
            self.policy.applied().flat_map(|it| it.filters.iter().filter_map(|_| it.required.clone()));
        let steps = self.binding.filters.iter().zip(filters).zip(revisions).enumerate();
        let versions = steps.map(|(step, ((filter, found), revision))| {
            let called = found.as_ref().ok().map(|called| &called.filter);
            let config = filter.config.as_ref().filter(|_| called.is_some_and(|it| it.is_built_in()));
            let expression = config.and_then(|config| config["expression"].as_str()).map(shorten);
            let turn = order.iter().position(|own| usize::from(*own) == step).unwrap_or(step);
            let setting =
                StepSetting { required: required.next(), revision: revision.clone(), turn, expression };
            FilterVersion {
                class: filter.class.clone(),
                identity: called.map(|called| Arc::clone(called.identity())),
                setting: (self.copies_step != Some(step)).then(|| Arc::new(setting)),
            }
        });
        versions.collect()
    }
}

fn shorten(expression: &str) -> String {
    let end = expression.char_indices().nth(MAX_EXPRESSION_CHARS);
    end.map_or_else(|| expression.to_owned(), |(end, _)| format!("{}…", &expression[..end]))
}
