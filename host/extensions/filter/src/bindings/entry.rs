//! One binding in the table, with its patterns compiled.

use std::sync::{Arc, OnceLock};

use weir_types::TopicName;

use crate::binding::{Binding, BindingError, BindingId, MAX_FILTERS, MAX_SUBSCRIPTION_BYTES, Target};
use crate::chain::LinkedBinding;
use crate::pattern::TopicPattern;

/// A binding in the table. Dropped when the binding is removed or replaced.
pub(super) struct Entry {
    pub(super) binding: Arc<Binding>,
    pub(super) pattern: Option<TopicPattern>,
    pub(super) copies_in: Vec<TopicPattern>,
    pub(super) no_copies_in: Vec<TopicPattern>,
    /// See [`Entry::summary`].
    pub(super) summary: OnceLock<Option<(u64, u64)>>,
}

impl Entry {
    /// Validates the structure of a binding.
    pub(super) fn new(binding: Binding) -> Result<Self, BindingError> {
        match binding.filters.len() {
            0 => return Err(BindingError::NoFilter),
            count if count > MAX_FILTERS => return Err(BindingError::TooManyFilters { count }),
            _ => {}
        }
        if let Some(length) = binding.subscription.as_ref().map(String::len)
            && !(1..=MAX_SUBSCRIPTION_BYTES).contains(&length)
        {
            return Err(BindingError::BadSubscription { length });
        }
        binding.check_required()?;
        let pattern = match &binding.target {
            Target::Topic(topic) if topic.partition().is_some() => {
                return Err(BindingError::OnePartition { topic: topic.clone() });
            }
            Target::Topic(_) => None,
            Target::Group(group) => {
                let names = group.split_once('@');
                let is_well_formed = names.is_some_and(|(topic, name)| {
                    !topic.is_empty() && !name.is_empty() && !name.contains('@')
                });
                if !is_well_formed || binding.subscription.is_some() {
                    return Err(BindingError::BadGroup { group: group.chars().take(200).collect() });
                }
                None
            }
            Target::Pattern(text) => Some(TopicPattern::new(text)?),
        };
        let compile =
            |texts: &[String]| texts.iter().map(|text| TopicPattern::new(text)).collect::<Result<_, _>>();
        let (copies_in, no_copies_in) = (compile(&binding.copies_in)?, compile(&binding.no_copies_in)?);
        Ok(Self { binding: Arc::new(binding), pattern, copies_in, no_copies_in, summary: OnceLock::new() })
    }

    /// Checks that each pattern of a new binding can match a topic.
    pub(super) fn check_new_patterns(&self) -> Result<(), BindingError> {
        self.pattern
            .iter()
            .chain(&self.copies_in)
            .chain(&self.no_copies_in)
            .try_for_each(TopicPattern::check_new)
    }

    pub(super) fn key(&self) -> BindingId {
        self.binding.id()
    }

    pub(super) fn link(self: &Arc<Self>) -> LinkedBinding {
        (Arc::clone(&self.binding), Some(Arc::<Self>::downgrade(self)))
    }

    pub(super) fn covers(&self, base: &TopicName) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.covers(base))
    }

    pub(super) fn pattern_text(&self) -> &str {
        self.pattern.as_ref().map_or("", |pattern| &pattern.text)
    }
}
