//! Fault injection points, at which tests simulate a crash between two persisted states.

/// A point at which a test can inject a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Quarantine rows and their cursor are about to be written.
    RowsUnwritten,
    /// Quarantine rows and their cursor have been written, but no caller has been notified.
    RowsWritten,
    /// A seek has been written, but the rows of the messages that it reopened still exist.
    SeekWritten,
}

/// The hook that runs at each fault point. Production code sets none.
pub(crate) struct Steps(Option<Box<dyn Fn(Step) + Send + Sync>>);

impl Steps {
    pub(crate) fn none() -> Self {
        Self(None)
    }

    #[cfg(test)]
    pub(crate) fn new(step: impl Fn(Step) + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(step)))
    }

    pub(crate) fn at(&self, step: Step) {
        if let Some(told) = &self.0 {
            told(step);
        }
    }
}
