//! A counter that each participant increments by holding a token.

use std::sync::Arc;

#[derive(Default)]
pub(crate) struct RefCounter(Arc<()>);

impl RefCounter {
    /// Returns a token that is counted until it is dropped.
    pub(crate) fn token(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    pub(crate) fn get(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}
