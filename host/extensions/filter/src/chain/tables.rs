//! The lookup tables of a chain's filters. A table that cannot be read pauses the chain, whatever its failure policy,
//! because skipping the filter would treat the table as empty.

use std::time::Instant;

use weir_registry::{Reader, Snapshot, Unavailable};

use super::{CallableFilter, Chain, ResolvedFilters, UNAVAILABLE_RETRY_DELAY};

impl Chain {
    fn reader_of(&self, step: usize) -> Reader {
        if self.chosen_step() == Some(step) {
            return Reader::Consumer;
        }
        self.binding_of(step).unwrap_or(&self.binding).reader()
    }

    /// Gives each filter its tables. Returns when to do that again even if nothing has changed, and why the chain must
    /// pause.
    pub(super) fn add_tables(
        &self,
        classes: &Snapshot,
        filters: &mut [Result<CallableFilter, Unavailable>],
        now: Instant,
    ) -> (Option<Instant>, Option<Unavailable>) {
        let mut expires = None;
        for (step, called) in filters.iter_mut().enumerate() {
            let Ok(called) = called else { continue };
            if called.shadow.is_none() && called.versions().all(|filter| filter.tables().is_empty()) {
                continue;
            }
            let reader = self.reader_of(step);
            let times = called.versions().filter_map(|filter| classes.tables_expire(filter));
            expires = times.filter(|time| *time > now).chain(expires).min();
            match classes.with_tables(&called.filter, &reader) {
                Ok(filter) => called.filter = filter,
                Err(error) => return (Some(now + UNAVAILABLE_RETRY_DELAY), Some(error)),
            }
            called.trial = called.trial.take().map(|trial| classes.trial_with_tables(trial, &reader));
            called.shadow = called.shadow.take().map(|shadow| shadow.reading(classes, reader));
        }
        (expires, None)
    }

    /// Returns why a filter could not read its tables now, as far as is known without calling an extension.
    pub(super) fn table_obstacle(&self, classes: &Snapshot) -> Option<Unavailable> {
        self.binding.filters.iter().enumerate().find_map(|(index, filter)| {
            let (key, config) = self.locate(classes, index, filter);
            let configured = classes.cached(&key, config.as_ref()).filter(|it| !it.tables().is_empty())?;
            classes.with_tables(&configured, &self.reader_of(index)).err()
        })
    }

    /// Returns whether a filter reads a table, or has not been configured yet and could. Calls no extension.
    pub fn may_read_tables(&self) -> bool {
        let classes = self.extensions.snapshot();
        classes.has_tables()
            && self.binding.filters.iter().enumerate().any(|(index, filter)| {
                let (key, config) = self.locate(&classes, index, filter);
                classes.cached(&key, config.as_ref()).is_none_or(|it| !it.tables().is_empty())
            })
    }

    pub(crate) fn release_replaced_tables(&self, classes: &Snapshot) {
        let holds_any = |resolved: &ResolvedFilters| {
            let mut filters = resolved.filters.iter().flatten();
            filters.any(|called| {
                called.shadow.is_some()
                    || called.versions().any(|it| classes.has_replaced_tables(it.identity()))
            })
        };
        if self
            .resolved
            .load()
            .as_deref()
            .is_some_and(|it| it.generation < classes.generation() && holds_any(it))
        {
            self.resolved.store(None);
        }
    }
}
